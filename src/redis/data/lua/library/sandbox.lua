-- Builds the globals of scripts. This chunk alone sees Lua's own.
--
-- Lua 5.1 has no read-only tables, so scripts get empty proxies. Functions that pass by metatables
-- are wrapped, and so are those that could work for long without executing an instruction.

local error, type, select, tonumber = error, type, select, tonumber
local next, pairs, pcall, unpack, tostring = next, pairs, pcall, unpack, tostring
local rawget, rawset, setmetatable = rawget, rawset, setmetatable
local insert, remove, sort, concat = table.insert, table.remove, table.sort, table.concat
local modf, max, min, char, format = math.modf, math.max, math.min, string.char, string.format
local create, resume, wrap = coroutine.create, coroutine.resume, coroutine.wrap
local caught, charge, next_match = internal.caught, internal.charge, internal.gmatch

local READ_ONLY = 'Attempt to modify a readonly table'
local INDEX_MAX = 2 ^ 31 - 2

local for_functions = ...
local globals = for_functions and {} or {KEYS = false, ARGV = false}
-- By proxy: the table that it shows.
local shown = {}

local function refuse()
  error(READ_ONLY, 2)
end

local function proxy(target, metatable)
  local view = setmetatable({}, {__index = target, __newindex = refuse, __metatable = metatable or false})
  shown[view] = target
  return view
end

local function writable(t)
  if shown[t] then error(READ_ONLY, 0) end
  return t
end

function globals.rawset(t, ...) return rawset(writable(t), ...) end
function globals.setmetatable(t, ...) return setmetatable(writable(t), ...) end
function globals.rawget(t, ...) return rawget(shown[t] or t, ...) end
function globals.next(t, key) return next(shown[t] or t, key) end

function globals.pairs(t)
  if shown[t] then return globals.next, t, nil end
  return pairs(t)
end

-- Every error that a script catches passes `caught`, which raises another if a limit is exceeded.
local function handled(handler, ok, ...)
  if ok then return true, ... end
  local ok, value = pcall(handler, caught((...)))
  if not ok then value = caught(value) end
  return false, value
end

local function same(value)
  return value
end

local function message(value)
  local text = type(value) == 'table' and rawget(value, 'err')
  return type(text) == 'string' and text or value
end

function globals.pcall(...) return handled(message, pcall(...)) end
-- Lua's own would run the handler inside the hook that counts instructions, where none are counted.
function globals.xpcall(f, handler) return handled(handler, pcall(f)) end
function coroutine.resume(...) return handled(same, resume(...)) end

-- Each coroutine counts its instructions apart.
function coroutine.create(f)
  internal.check_every_instruction()
  return create(f)
end

function coroutine.wrap(f)
  internal.check_every_instruction()
  return wrap(f)
end

local has_address = {['function'] = true, table = true, thread = true}

function globals.tostring(...)
  return has_address[type((...))] and internal.name_of((...)) or tostring(...)
end

function globals.loadstring(text, name)
  return internal.loadstring(text, name, globals._G)
end

function globals.load(reader, name)
  local parts = {}
  for part in function() return reader() end do
    if part == '' then break end
    parts[#parts + 1] = part
  end
  return globals.loadstring(concat(parts), name or '=(load)')
end

function globals.gcinfo()
  return 0
end

-- Lua's own overflows when it counts the results.
function globals.unpack(t, ...)
  if type(t) == 'table' then
    local first, last = ...
    local from, to = tonumber(first) or 1, tonumber(last) or #t
    if from > to and modf(from) > modf(to) then return end
    if not (from >= -INDEX_MAX and to <= INDEX_MAX and to - from < 8000) then
      error('too many results to unpack', 2)
    end
    if to - from > 32 then charge(to - from) end
  end
  return unpack(t, ...)
end

-- The most entries that one of Lua's own functions may move. A table of thirty entries can have a length of a billion.
local MOVES_MAX = 2 ^ 24

-- Charges for moving the entries behind a position. If they are too many, it returns the position as an integer, and
-- the caller moves them in a loop that can be interrupted.
local function charge_moves(t, position)
  position = type(t) == 'table' and tonumber(position)
  if not position then return end
  if not (position >= -INDEX_MAX and position <= INDEX_MAX) then error('position out of bounds', 3) end
  if #t - position > MOVES_MAX then return (modf(position)) end
  if #t - position > 32 then charge(#t - position) end
end

function table.insert(t, ...)
  if shown[t] then error(READ_ONLY, 0) end
  local far = select('#', ...) == 2 and charge_moves(t, (...))
  if not far then return insert(t, ...) end
  for at = #t, far, -1 do rawset(t, at + 1, rawget(t, at)) end
  rawset(t, far, (select(2, ...)))
end

function table.remove(t, position)
  local far = position and charge_moves(t, position)
  if not far or far < 1 then return remove(t, position) end
  local last, removed = #t, rawget(t, far)
  for at = far, last - 1 do rawset(t, at, rawget(t, at + 1)) end
  rawset(t, last, nil)
  return removed
end

local function less(a, b)
  return a < b
end

function table.sort(t, before)
  return sort(t, before and function(a, b) return before(a, b) end or less)
end

for _, name in ipairs{'foreach', 'foreachi'} do
  local each = table[name]
  table[name] = function(t, f) return each(t, function(key, value) return f(key, value) end) end
end

function string.gmatch(text, pattern)
  local position = 0
  local function advance(to, ...)
    position = to or position
    return ...
  end
  return function() return advance(next_match(text, pattern, position)) end
end

-- Lua's own functions can't be interrupted while they convert thousands of long strings to numbers. So the arguments
-- are converted here first: if that ends in time, the function takes no longer.
local function convert(...)
  local all = {...}
  for at = 1, select('#', ...) do tonumber(all[at]) end
end

function math.max(...)
  if select('#', ...) > 8 then convert(...) end
  return max(...)
end

function math.min(...)
  if select('#', ...) > 8 then convert(...) end
  return min(...)
end

function string.char(...)
  if select('#', ...) > 8 then convert(...) end
  return char(...)
end

function string.format(...)
  if select('#', ...) > 8 then convert(...) end
  local text = format(...)
  if #text > 1024 then charge(#text / 32) end
  return text
end

string.gfind, string.dump = string.gmatch, nil
if for_functions then
  redis.breakpoint, redis.debug, redis.replicate_commands = nil, nil, nil
end

-- The libraries whose behavior these two have.
cjson._NAME, cjson._VERSION = 'cjson', '2.1.0'
cmsgpack._NAME, cmsgpack._VERSION = 'cmsgpack', 'lua-cmsgpack 0.4.0'

function cjson.new()
  return globals.cjson
end

for _, name in ipairs{
  '_VERSION', 'assert', 'collectgarbage', 'error', 'getmetatable', 'ipairs', 'rawequal', 'select', 'tonumber', 'type',
} do
  globals[name] = _G[name]
end
for _, name in ipairs{'bit', 'cjson', 'cmsgpack', 'coroutine', 'math', 'os', 'redis', 'string', 'struct', 'table'} do
  globals[name] = proxy(_G[name])
end
-- Valkey's name.
globals.server = globals.redis
globals._G = proxy(globals, proxy{})
getmetatable('').__metatable = proxy{__index = globals.string}

local strict = {__index = function(_, name)
  error("Script attempted to access nonexistent global variable '" .. globals.tostring(name) .. "'", 2)
end}
setmetatable(globals, strict)

-- While a library loads, it has only this part of `redis`. So it registers the same functions on every node.
local load_api = {register_function = internal.register_function}
for _, name in ipairs{
  'log', 'LOG_DEBUG', 'LOG_VERBOSE', 'LOG_NOTICE', 'LOG_WARNING', 'REDIS_VERSION', 'REDIS_VERSION_NUM',
  'SERVER_NAME', 'VALKEY_VERSION', 'VALKEY_VERSION_NUM',
} do
  load_api[name] = redis[name]
end
load_api = proxy(setmetatable(load_api, strict))

return globals, globals._G, proxy(setmetatable({redis = load_api, server = load_api}, strict))
