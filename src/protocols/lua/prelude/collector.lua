-- Reports each cycle of the collector to budget.rs, which adapts the hook to the size of the memory.
local host = ...

-- The collector then runs a whole cycle whenever the memory has doubled.
collectgarbage("setstepmul", 0)

-- The next cycle finds the sentinel unreachable, removes it from this table, and calls its finalizer.
local weak = setmetatable({}, { __mode = "v" })
local EMPTY = {}

local function place_sentinel()
  weak.sentinel = newproxy(true)
  getmetatable(weak.sentinel).__gc = host.watch_collector
end

-- A finalizer fails if the stack is full. Every caught error therefore calls this function, too.
function host.watch_collector()
  if not weak.sentinel then
    host.note_collection()
    place_sentinel()
    -- A stale copy on the stack would keep the sentinel alive. These nils overwrite every copy.
    unpack(EMPTY, 1, 32)
  end
end

host.watch_collector()
