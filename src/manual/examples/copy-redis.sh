#!/bin/sh
# Copies the strings of one Redis database with their TTLs into raftkv. Redis serves no other client while the script runs.
# The arguments go to redis-cli, as in: sh copy-redis.sh -h HOST -n DATABASE
set -e
# After a failed login or SELECT, redis-cli only warns, and goes on in database 0.
answer=$(redis-cli --no-auth-warning "$@" ping 2>&1) || true
[ "$answer" = PONG ] || { echo "$answer" >&2; exit 1; }
lines=$(redis-cli -e "$@" --raw eval '
  local function hex(text) return {hex = (text:gsub(".", function(c) return ("%02x"):format(c:byte()) end))} end
  local lines = {}
  for _, key in ipairs(redis.call("KEYS", "*")) do
    if redis.call("TYPE", key).ok == "string" then
      local left = redis.call("PTTL", key)
      local ttl_ms = left >= 0 and math.max(left, 1) or nil
      table.insert(lines, cjson.encode({key = hex(key), value = hex(redis.call("GET", key)), ttl_ms = ttl_ms}))
    end
  end
  return lines' 0)
printf '%s\n' "$lines" | raftkv import
