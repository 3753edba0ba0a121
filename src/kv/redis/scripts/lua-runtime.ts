/**
 * The Lua program that runs scripts, one after another, until the host has no more. It replaces the parts of the
 * engine's environment that differ from Valkey's. The globals are read-only, so a script gets the replacements as local
 * variables, from the real `ARGV` table: see `prepareSource`. It calls the host through the engine's `redis.pcall`,
 * with a secret and a letter that says what for: see `LuaSession.serve`.
 */

/** The source is compiled for each request to the worker, so it is kept short. */
export const compact = (source: TemplateStringsArray): string => source.raw[0]!.replace(/^ *(--.*\n)?/gm, '');

export const RUNTIME = compact`
local env, native, send, secret = ARGV, redis, redis.pcall, table.remove(ARGV)
local function host(request, ...) return send(secret .. request, ...) end
local type, pcall, error, rawget, select, unpack, next, tostring = type, pcall, error, rawget, select, unpack, next, tostring
local format, concat = string.format, table.concat

local function fail(message) error({err = 'ERR ' .. message}) end
local function readonly(fields)
  return setmetatable({}, {__index = fields, __metatable = 'readonly', __newindex = function()
    error('Attempt to modify a readonly table', 2)
  end})
end
-- What few scripts use is compiled on first use.
local function lazy(fields, prefix)
  return setmetatable(fields, {__index = function(_, name)
    local source = type(name) == 'string' and host('l', prefix .. name)
    if not source then return nil end
    fields[name] = loadstring('local env, host, fail, readonly = ... ' .. source, '=runtime')(env, host, fail, readonly)
    return fields[name]
  end})
end

-- The engine would round a number to 14 digits. The host formats those whose positions follow the letter.
local function try(...)
  local args, request = {...}, {'c'}
  for i = 1, select('#', ...) do
    local arg = args[i]
    local kind = type(arg)
    if kind == 'number' then
      args[i], request[#request + 1] = format('%.17g', arg), i
    elseif kind ~= 'string' then
      return {err = 'ERR Command arguments must be strings or integers'}
    end
  end
  local reply
  if #request == 1 then reply = host('c', ...) else reply = host(concat(request, ' '), unpack(args)) end
  if not env.isResp3 then return reply end
  -- The engine turns a null into false in both protocols.
  for i, element in ipairs(type(reply) == 'table' and reply or {}) do reply[i] = element or nil end
  return reply or nil
end
local api = lazy({pcall = try, call = function(...)
  local reply = try(...)
  if type(reply) == 'table' and reply.err then error(reply) end
  return reply
end}, 'redis.')
lazy(env, '')
env.redis = readonly(api)
env.server = env.redis

-- A reply is a sequence of elements. Each is a type, a number and a colon, and a string follows its length.
local out, count, room, sentAt
local function put(kind, number, text)
  count, room = count + 1, room - 32 - #text
  if room < 0 then error(out) end
  -- A long reply is sent in parts. Joining megabytes here would copy them many times.
  if sentAt - room > 32768 then
    out[count] = kind .. number .. ':'
    host('o', concat(out), text)
    out, count, sentAt = {}, 0, room
  else out[count] = kind .. number .. ':' .. text end
end
local function field(t, name, kind)
  local value = rawget(t, name)
  return type(value) == kind and value
end
local encode
local function encodeTable(t, depth)
  local text = field(t, 'err', 'string')
  if text then return put('-', #text, text) end
  text = field(t, 'ok', 'string')
  if text then return put('+', #text, text) end
  if field(t, 'double', 'number') then return put(',', format('%.17g', t.double), '') end
  text = field(t, 'big_number', 'string')
  if text then return put('(', #text, text) end
  local verbatim = field(t, 'verbatim_string', 'table')
  if verbatim and field(verbatim, 'format', 'string') and field(verbatim, 'string', 'string') then
    text = (verbatim.format .. '   '):sub(1, 3) .. verbatim.string
    return put('=', #text, text)
  end
  local map, set = field(t, 'map', 'table'), field(t, 'set', 'table')
  put(map and '%' or set and '~' or '*', '', '')
  if map or set then
    for key, value in next, map or set do
      encode(key, depth)
      if map then encode(value, depth) end
    end
  else
    for _, value in ipairs(t) do encode(value, depth) end
  end
  put('.', '', '')
end
function encode(value, depth)
  local kind = type(value)
  if depth > 500 then encodeTable({err = 'ERR reached lua stack limit'})
  elseif kind == 'string' then put('$', #value, value)
  elseif kind == 'number' then put(':', format('%.17g', value), '')
  elseif kind == 'table' then encodeTable(value, depth + 1)
  else put(kind == 'boolean' and '#' or '_', value == true and '1' or '0', '') end
end

local function onError(problem)
  local message = type(problem) ~= 'table' and 'ERR ' .. tostring(problem) or problem.err
  if type(message) ~= 'string' and type(message) ~= 'number' then message = 'ERR unknown error' end
  for level = 3, 12 do
    local line = select(2, pcall(error, '', level)):match('^user_script:(%d+)')
    if line then
      line = 'user_script:' .. line
      return tostring(message):gsub('^ERR runtime:%d+', 'ERR ' .. line) .. ' script: on @' .. line .. '.'
    end
  end
  return message .. ' script: on @user_script:1.'
end

local function run(script, job)
  env.KEYS, env.ARGV, env.isResp3, room = job[3], job[4], false, job[6]
  native.setresp(2)
  math.randomseed(job[5])
  local ok, value = xpcall(script, onError)
  if not ok then return 'e', tostring(value) end
  out, count, sentAt = {}, 0, room
  if not pcall(encode, value, 0) then return 'x', '' end
  return 'r', concat(out)
end

local compiled, outcome, text = {}, 'n', ''
while true do
  local job = host(outcome, text)
  if not job then return end
  local script, problem = compiled[job[1]]
  if not script then script, problem = loadstring(job[2], '@user_script') end
  compiled[job[1]] = script
  if not script then outcome, text = 's', problem
  elseif job[3] then outcome, text = run(script, job)
  else outcome, text = 'k', '' end
end
`;
