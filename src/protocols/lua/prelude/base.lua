-- The base functions and `math`. `host` holds the functions in Rust, and `shared` becomes the scripts' globals.
-- The message handler moves each error of the prelude to the script's line.
local host, shared = ...

local error, select, tonumber, type, unpack, xpcall = error, select, tonumber, type, unpack, xpcall
local floor, ceil = math.floor, math.ceil

-- C's integers end here. Lua would wrap a larger number around, past any check of the prelude.
local INTEGER_MAX = 2 ^ 31 - 2
local RESULTS_MAX = 8000
-- The conversions of a few arguments are as cheap as a few instructions.
local UNCOUNTED_ARGUMENTS_MAX = 4

for _, name in ipairs({
  "_VERSION", "assert", "error", "getmetatable", "ipairs", "next", "pairs", "rawequal", "rawget", "rawset", "select",
  "setmetatable", "tonumber", "tostring", "type",
}) do
  shared[name] = _G[name]
end

function host.bad_argument(name, position, reason)
  error("bad argument #" .. position .. " to '" .. name .. "' (" .. reason .. ")")
end

function host.check_type(name, position, value, expected)
  if type(value) ~= expected then
    host.bad_argument(name, position, expected .. " expected, got " .. type(value))
  end
end

-- Converts an argument as C does, but refuses a number that C cannot hold.
function host.integer(name, position, value)
  local number = tonumber(value) or host.check_type(name, position, value, "number")
  if number >= -INTEGER_MAX and number <= INTEGER_MAX then
    return number < 0 and ceil(number) or floor(number)
  end
  host.bad_argument(name, position, "number out of range")
end

-- A C function may read one huge string as a number thousands of times in one call. Each byte costs a step.
function host.count_arguments(...)
  local count = select("#", ...)
  if count > UNCOUNTED_ARGUMENTS_MAX then
    local values, bytes = { ... }, 0
    for index = 1, count do
      bytes = bytes + (type(values[index]) == "string" and #values[index] or 0)
    end
    host.spend(bytes)
  end
end

local check_type, count_arguments, integer = host.check_type, host.count_arguments, host.integer

-- Every caught error passes through here, so no script can catch an abort. Lua calls no handler when memory runs out.
function host.check_caught(raised)
  host.rethrow_abort()
  if raised == "not enough memory" or type(raised) == "userdata" and raised ~= host.null then
    host.exceed_memory()
  end
  host.watch_collector()
end

local function finish_pcall(has_returned, ...)
  if has_returned then
    return true, ...
  end
  local raised = ...
  host.check_caught(raised)
  if type(raised) == "table" and type(raised.err) == "string" then
    return false, raised.err
  end
  return false, raised
end

function shared.pcall(callee, ...)
  local count, values = select("#", ...), { ... }
  return finish_pcall(xpcall(function()
    return callee(unpack(values, 1, count))
  end, host.handle_error))
end

-- Lua's own xpcall would run the script's handler without the hook, after an error of the hook.
local function finish_xpcall(handler, has_returned, ...)
  if has_returned then
    return true, ...
  end
  host.check_caught((...))
  local _, result = shared.pcall(handler, (...))
  return false, result
end

function shared.xpcall(callee, handler)
  return finish_xpcall(handler, xpcall(callee, host.handle_error))
end

-- The C function can overflow while it counts the results (CVE-2025-46817).
function shared.unpack(list, first, last)
  check_type("unpack", 1, list, "table")
  first = first == nil and 1 or integer("unpack", 2, first)
  last = integer("unpack", 3, last == nil and #list or last)
  if last - first >= RESULTS_MAX then
    error("too many results to unpack")
  end
  return unpack(list, first, last)
end

-- The collector's settings would outlast the script, and its count would tell of earlier scripts.
function shared.collectgarbage(option)
  if option == nil or option == "collect" then
    collectgarbage()
    host.spend(collectgarbage("count") * 64)
  end
  return 0
end

function host.copy(library)
  local copy = {}
  for name, value in pairs(library) do
    copy[name] = value
  end
  return copy
end

shared.math = host.copy(math)

local max, min = math.max, math.min

function shared.math.max(...)
  count_arguments(...)
  return max(...)
end

function shared.math.min(...)
  count_arguments(...)
  return min(...)
end

function shared.math.random(...)
  local count, low, high = select("#", ...), ...
  if count == 0 then
    return host.random()
  elseif count > 2 then
    error("wrong number of arguments")
  elseif count == 1 then
    low, high = 1, low
  end
  low = tonumber(low) or check_type("random", 1, low, "number")
  high = tonumber(high) or check_type("random", count, high, "number")
  if low > high then
    host.bad_argument("random", count, "interval is empty")
  end
  return floor(host.random() * (floor(high) - floor(low) + 1)) + floor(low)
end

function shared.math.randomseed(seed)
  host.seed(tonumber(seed) or check_type("randomseed", 1, seed, "number"))
end
