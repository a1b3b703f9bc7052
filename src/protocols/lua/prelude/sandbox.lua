-- Returns the function that runs one script. Every table that the script can reach is new, so `rawset` harms no one.
local host, shared = ...

local error, rawset, setfenv, setmetatable, type, xpcall = error, rawset, setfenv, setmetatable, type, xpcall
local handle_error = host.handle_error

local function refuse_write()
  error("Attempt to modify a readonly table")
end

local proxy_metatables = {}
for name, value in pairs(shared) do
  if type(value) == "table" then
    proxy_metatables[name] = { __index = value, __newindex = refuse_write, __metatable = false }
  end
end

-- A run copies each global on first use. A library arrives as a new proxy.
local on_first_use = {
  __index = function(globals, name)
    local value = proxy_metatables[name] and setmetatable({}, proxy_metatables[name]) or shared[name]
    if value == nil then
      if type(name) ~= "string" and type(name) ~= "number" then
        error("Second argument to luaProtectedTableError must be a string or number")
      end
      error("Script attempted to access nonexistent global variable '" .. name .. "'")
    end
    rawset(globals, name, value)
    return value
  end,
}

-- A cached script must not keep the globals of its last run alive.
local NO_GLOBALS = {}

local function error_table(raised)
  if type(raised) ~= "table" then
    return { err = "ERR " .. tostring(raised) }
  end
  local sentence = rawget(raised, "err")
  return { err = type(sentence) == "string" and sentence or "ERR unknown error" }
end

return function(script, keys, arguments)
  local environment = {}
  local globals = { KEYS = keys, ARGV = arguments, _G = environment, redis = setmetatable({}, proxy_metatables.redis) }
  setmetatable(globals, on_first_use)
  setmetatable(environment, { __index = globals, __newindex = refuse_write, __metatable = false })
  local has_returned, value = xpcall(setfenv(script, environment), handle_error)
  setfenv(script, NO_GLOBALS)
  if has_returned then
    return true, value
  end
  host.check_caught(value)
  return false, error_table(value)
end
