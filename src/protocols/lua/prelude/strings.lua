-- The library `string`. Each search runs in Rust, where it counts its steps.
local host, shared = ...

local error, tonumber, tostring, type = error, tonumber, tostring, type
local char, format, rep, sub, concat = string.char, string.format, string.rep, string.sub, table.concat
local check_type, count_arguments, next_match = host.check_type, host.count_arguments, host.next_match

local library = {
  byte = string.byte,
  find = host.find,
  len = string.len,
  lower = string.lower,
  match = host.match,
  reverse = string.reverse,
  sub = sub,
  upper = string.upper,
}

local function text(name, position, value)
  if type(value) == "number" then
    return tostring(value)
  end
  check_type(name, position, value, "string")
  return value
end

function library.char(...)
  count_arguments(...)
  return char(...)
end

-- Lua itself refuses a width or a precision above 99.
function library.format(...)
  count_arguments(...)
  return format(...)
end

-- The memory limit ends the C function's loop, unless the piece is empty.
function library.rep(piece, count)
  count = host.integer("rep", 2, count)
  return piece == "" and "" or rep(piece, count)
end

function library.gmatch(subject, pattern)
  subject = text("gmatch", 1, subject)
  pattern = text("gmatch", 2, pattern)
  local from = 1
  local function advance(first, last, ...)
    if first then
      from = (last < first and first or last) + 1
    end
    return ...
  end
  return function()
    return advance(next_match(subject, pattern, from, false))
  end
end

library.gfind = library.gmatch

local function replace(replacer, first, last, ...)
  if not first then
    return nil
  elseif type(replacer) == "table" then
    return first, last, replacer[(...)]
  end
  return first, last, (replacer(...))
end

local function substitute(subject, pattern, replacer, count_max)
  local pieces, count, copied, from = {}, 0, 0, 1
  while count + 1 <= count_max do
    local first, last, piece = replace(replacer, next_match(subject, pattern, from, true))
    if not first then
      break
    end
    if piece then
      if type(piece) ~= "string" and type(piece) ~= "number" then
        error("invalid replacement value (a " .. type(piece) .. ")")
      end
      pieces[#pieces + 1] = sub(subject, copied + 1, first - 1)
      pieces[#pieces + 1] = piece
      copied = last
    end
    count = count + 1
    from = (last < first and first or last) + 1
    if sub(pattern, 1, 1) == "^" then
      break
    end
  end
  pieces[#pieces + 1] = sub(subject, copied + 1)
  return concat(pieces), count
end

function library.gsub(subject, pattern, replacer, count_max)
  local kind = type(replacer)
  if kind == "string" or kind == "number" then
    return host.gsub(subject, pattern, replacer, count_max)
  end
  subject = text("gsub", 1, subject)
  pattern = text("gsub", 2, pattern)
  if kind ~= "function" and kind ~= "table" then
    host.bad_argument("gsub", 3, "string/function/table expected")
  end
  count_max = count_max == nil and math.huge or tonumber(count_max) or check_type("gsub", 4, count_max, "number")
  return substitute(subject, pattern, replacer, count_max)
end

shared.string = library

-- All scripts share the metatable of strings (CVE-2025-46818).
local metatable = getmetatable("")
metatable.__index = library
metatable.__metatable = false
