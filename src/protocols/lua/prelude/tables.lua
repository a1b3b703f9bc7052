-- The library `table`. The length of a table with 31 keys can be a billion, so no C loop may trust a length.
local host, shared = ...

local next, rawget, rawset, select, type = next, rawget, rawset, select, type
local insert, remove, sort = table.insert, table.remove, table.sort
local check_type, integer = host.check_type, host.integer

-- `concat` stops at the first hole.
local library = { concat = table.concat }

local function length(name, list)
  check_type(name, 1, list, "table")
  return integer(name, 1, #list)
end

function library.getn(list)
  return length("getn", list)
end

-- The elements move in Lua, where the hook runs. C only appends or removes the last element.
function library.insert(list, ...)
  if select("#", ...) ~= 2 then
    return insert(list, ...)
  end
  local last, position, value = length("insert", list), ...
  position = integer("insert", 2, position)
  for index = last, position, -1 do
    rawset(list, index + 1, rawget(list, index))
  end
  rawset(list, position, value)
end

function library.remove(list, position)
  if position == nil then
    return remove(list)
  end
  local last = length("remove", list)
  position = integer("remove", 2, position)
  if position >= 1 and position <= last then
    local value = rawget(list, position)
    for index = position, last - 1 do
      rawset(list, index, rawget(list, index + 1))
    end
    rawset(list, last, nil)
    return value
  end
end

local function is_less(a, b)
  return a < b
end

-- The comparison is always a Lua function, so that the hook runs.
function library.sort(list, comes_before)
  length("sort", list)
  if comes_before == nil then
    return sort(list, is_less)
  end
  check_type("sort", 2, comes_before, "function")
  return sort(list, function(a, b)
    return (comes_before(a, b))
  end)
end

function library.maxn(list)
  check_type("maxn", 1, list, "table")
  local largest = 0
  for key in next, list do
    if type(key) == "number" and key > largest then
      largest = key
    end
  end
  return largest
end

function library.foreach(list, visit)
  check_type("foreach", 1, list, "table")
  check_type("foreach", 2, visit, "function")
  for key, value in next, list do
    local result = visit(key, value)
    if result ~= nil then
      return result
    end
  end
end

function library.foreachi(list, visit)
  local count = length("foreachi", list)
  check_type("foreachi", 2, visit, "function")
  for index = 1, count do
    local result = visit(index, rawget(list, index))
    if result ~= nil then
      return result
    end
  end
end

shared.table = library
