/**
 * The Lua program that runs scripts, one after another, until the host has no more. It replaces the parts of the
 * engine's environment that differ from Valkey's. The globals are read-only, so a script gets the replacements as local
 * variables, from the real `ARGV` table: see `prepareSource`. It calls the host through the engine's `redis.pcall`,
 * with a letter that says what for: see `LuaSession`.
 */
import { REDIS_VERSION } from '../commands/connection.js';

/** The source is compiled for each batch of scripts, so it is kept short. */
const compact = (source: TemplateStringsArray): string => source.raw[0]!.replace(/^ *(--.*\n)?/gm, '');

export const RUNTIME = compact`
local env, native, host = ARGV, redis, redis.pcall
local type, pcall, error, rawget, select, unpack, next, tostring = type, pcall, error, rawget, select, unpack, next, tostring
local format, concat = string.format, table.concat

local function fail(message) error({err = 'ERR ' .. message}) end
local function readonly(fields)
  return setmetatable({}, {__index = fields, __metatable = false, __newindex = function()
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
  local args, request = {...}, 'c'
  for i = 1, select('#', ...) do
    local arg = args[i]
    local kind = type(arg)
    if kind == 'number' then
      args[i], request = format('%.17g', arg), request .. ' ' .. i
    elseif kind ~= 'string' then
      return {err = 'ERR Command arguments must be strings or integers'}
    end
  end
  if request == 'c' then return host(request, ...) end
  return host(request, unpack(args))
end
local api = lazy({pcall = try, call = function(...)
  local reply = try(...)
  if type(reply) == 'table' and reply.err then error(reply) end
  return reply
end}, 'redis.')
lazy(env, '')
env.redis = readonly(api)
env.server = env.redis

-- A reply is a sequence of tokens. Each is a type, a number and a colon, and a string follows its length.
local out, count, room
local function put(kind, number, text)
  count, room = count + 1, room - 32 - #text
  if room < 0 then error(out) end
  out[count] = kind .. number .. ':' .. text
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
    if line then return message .. ' script: on @user_script:' .. line .. '.' end
  end
  return message .. ' script: on @user_script:1.'
end

local function run(script, job)
  env.KEYS, env.ARGV, room = job[3], job[4], job[6]
  native.setresp(2)
  math.randomseed(job[5])
  local ok, value = xpcall(script, onError)
  if not ok then return 'e', tostring(value) end
  out, count = {}, 0
  if not pcall(encode, value, 0) then return 'x', '' end
  return 'r', concat(out)
end

local compiled, outcome, text, peak = {}, 'n', '', 0
while true do
  local job = host(outcome, text)
  if not job then return peak end
  local script, problem = compiled[job[1]]
  if not script then script, problem = loadstring(job[2], '@user_script') end
  compiled[job[1]] = script
  if not script then outcome, text = 's', problem
  elseif job[3] then outcome, text = run(script, job)
  else outcome, text = 'k', '' end
  peak = math.max(peak, gcinfo(), rawget(env, 'collectgarbage') and 1e9 or 0)
end
`;

const versionNumber = (version: string): number =>
  version.split('.').reduce((sum, part) => sum * 256 + Number(part), 0);

/** The version whose scripting this follows. */
const VALKEY_VERSION = '9.1.0';

const CONSTANTS = {
  LOG_DEBUG: 0,
  LOG_VERBOSE: 1,
  LOG_NOTICE: 2,
  LOG_WARNING: 3,
  REPL_NONE: 0,
  REPL_AOF: 1,
  REPL_SLAVE: 2,
  REPL_REPLICA: 2,
  REPL_ALL: 3,
  SERVER_NAME: 'quorate',
  REDIS_VERSION,
  REDIS_VERSION_NUM: versionNumber(REDIS_VERSION),
  VALKEY_VERSION,
  VALKEY_VERSION_NUM: versionNumber(VALKEY_VERSION),
};

const API = {
  setresp: compact`return function(...)
    if select('#', ...) ~= 1 then fail('server.setresp() requires one argument.') end
    local version = tonumber((...))
    if version ~= 2 and version ~= 3 then fail('RESP version must be 2 or 3.') end
    redis.setresp(version)
  end`,
  sha1hex: compact`return function(...)
    if select('#', ...) ~= 1 then fail('wrong number of arguments') end
    local kind = type((...))
    return host('h', (kind == 'string' or kind == 'number') and ... or '')
  end`,
  error_reply: compact`return function(...)
    local text = ...
    if select('#', ...) ~= 1 or type(text) ~= 'string' then return {err = 'ERR wrong number or type of arguments'} end
    text = text:match('^%-?(%Z*)')
    local class, message = text:match('^([^ ]*) (.*)')
    return {err = (class or 'ERR') .. ' ' .. (message or text):gsub('^[\r\n]+', ''):gsub('[\r\n]+$', '')}
  end`,
  status_reply: compact`return function(...)
    if select('#', ...) ~= 1 or type((...)) ~= 'string' then return {err = 'ERR wrong number or type of arguments'} end
    return {ok = ...}
  end`,
  log: compact`return function(...)
    if select('#', ...) < 2 then fail('server.log() requires two arguments or more.') end
    local level = tonumber((...))
    if not level then fail('First argument must be a number (log level).') end
    if level <= -1 or level >= 4 then fail('Invalid log level.') end
  end`,
  set_repl: compact`return function(...)
    if select('#', ...) ~= 1 then fail('server.set_repl() requires one argument.') end
    local flags = tonumber((...)) or 0
    if flags < 0 or flags > 3 then fail('Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.') end
  end`,
  acl_check_cmd: `return function() fail("server.acl_check_cmd() is not supported; a script's access is checked once it has run") end`,
  replicate_commands: 'return function() return true end',
  breakpoint: 'return function() return false end',
  debug: 'return function() end',
};

const GLOBALS = {
  _G: compact`return readonly(function(_, name)
    local value = env[name]
    if value == nil then value = rawget(_G, name) end
    if value ~= nil then return value end
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end)`,
  pcall: compact`local function finish(ok, ...)
    if ok then return ok, ... end
    local problem = ...
    if type(problem) == 'table' and type(problem.err) == 'string' then problem = problem.err end
    if type(problem) == 'string' then
      problem = problem:gsub('__RLUA_E__:global%-read:(.*)', "Script attempted to access nonexistent global variable '%1'")
    end
    return ok, problem
  end
  return function(...) return finish(pcall(...)) end`,
  loadstring: compact`return function(source, name)
    if type(source) ~= 'string' then return loadstring(source, name) end
    return loadstring(host('p', source), name or source)
  end`,
  load: compact`return function(read, name)
    local parts = {}
    for part in read do
      if part == '' then break end
      parts[#parts + 1] = part
    end
    return env.loadstring(table.concat(parts), name or '=(load)')
  end`,
  // Its use is noted, since it can hide how much memory a script has touched, and changes the engine's settings.
  collectgarbage: 'return collectgarbage',
};

/** Lua chunks that return the value of a global, or of a field of `redis`. */
export const LIBRARY: ReadonlyMap<string, string> = new Map([
  ...Object.entries(GLOBALS),
  ...Object.entries(API).map(([name, source]) => [`redis.${name}`, source] as const),
  ...Object.entries(CONSTANTS).map(([name, value]) => [`redis.${name}`, `return ${JSON.stringify(value)}`] as const),
]);

export const REPLACED_GLOBALS: readonly string[] = ['redis', 'server', 'KEYS', 'ARGV', ...Object.keys(GLOBALS)];
