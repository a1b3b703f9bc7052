-- The libraries that Redis adds to Lua: `redis`, `cjson` and `bit`.
local host, shared = ...

local error, select, tonumber, type = error, select, tonumber, type
local format, sub = string.format, string.sub

local redis = {
  call = host.call,
  pcall = host.pcall,
  LOG_DEBUG = 0,
  LOG_VERBOSE = 1,
  LOG_NOTICE = 2,
  LOG_WARNING = 3,
  REPL_NONE = 0,
  REPL_AOF = 1,
  REPL_SLAVE = 2,
  REPL_REPLICA = 2,
  REPL_ALL = 3,
  REDIS_VERSION = "7.0.15",
  REDIS_VERSION_NUM = 0x07000f,
}

local WRONG_ARGUMENTS = "ERR wrong number or type of arguments"

local function require_that(condition, sentence)
  if not condition then
    error({ err = "ERR " .. sentence })
  end
end

local function is_one_string(...)
  return select("#", ...) == 1 and type((...)) == "string"
end

function redis.status_reply(...)
  return is_one_string(...) and { ok = ... } or { err = WRONG_ARGUMENTS }
end

-- The first word is the kind of the error. A single word gets the kind ERR.
function redis.error_reply(...)
  if not is_one_string(...) then
    return { err = WRONG_ARGUMENTS }
  end
  local sentence = ...
  if sub(sentence, 1, 1) == "-" then
    sentence = sub(sentence, 2)
  end
  return { err = host.find(sentence, " ", 1, true) and sentence or "ERR " .. sentence }
end

function redis.sha1hex(...)
  require_that(select("#", ...) == 1, "wrong number of arguments")
  local kind = type((...))
  return host.sha1hex((kind == "string" or kind == "number") and ... or "")
end

function redis.log(...)
  require_that(select("#", ...) >= 2, "redis.log() requires two arguments or more.")
  local level = tonumber((...))
  require_that(level, "First argument must be a number (log level).")
  require_that(level >= redis.LOG_DEBUG and level <= redis.LOG_WARNING, "Invalid debug level.")
end

function redis.setresp(...)
  require_that(select("#", ...) == 1, "redis.setresp() requires one argument.")
  local version = tonumber((...))
  require_that(version == 2 or version == 3, "RESP version must be 2 or 3.")
  host.set_version(version)
end

function redis.replicate_commands()
  return true
end

function redis.set_repl(...)
  require_that(select("#", ...) == 1, "redis.set_repl() requires two arguments.")
  local flags = tonumber((...)) or redis.REPL_NONE
  require_that(
    flags >= redis.REPL_NONE and flags <= redis.REPL_ALL,
    "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."
  )
end

local function of_many(operation)
  return function(result, ...)
    local operands = { ... }
    for index = 1, select("#", ...) do
      result = operation(result, operands[index])
    end
    return host.tobit(result)
  end
end

local bit = {
  arshift = host.arshift,
  band = of_many(host.band),
  bor = of_many(host.bor),
  bxor = of_many(host.bxor),
  lshift = host.lshift,
  rol = host.rol,
  ror = host.ror,
  rshift = host.rshift,
  tobit = host.tobit,
}

function bit.bnot(number)
  return -1 - host.tobit(number)
end

function bit.bswap(number)
  return host.bor(host.band(host.rol(number, 8), 0x00ff00ff), host.band(host.ror(number, 8), 0xff00ff00))
end

-- A negative number of digits asks for upper case.
function bit.tohex(number, digits)
  digits = digits == nil and 8 or host.tobit(digits)
  local hex = format(digits < 0 and "%08X" or "%08x", host.tobit(number) % 2 ^ 32)
  return sub(hex, 9 - math.min(math.abs(digits), 8))
end

shared.redis = redis
shared.cjson = { decode = host.decode, encode = host.encode, null = host.null }
shared.bit = bit
