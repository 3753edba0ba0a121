/** The parts of the Lua runtime that it loads on first use. Each has its `env`, `host`, `fail` and `readonly` in scope. */
import { REDIS_VERSION } from '../commands/connection.ts';
import { CODECS } from './lua-codecs.ts';
import { compact } from './lua-runtime.ts';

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
    env.isResp3 = version == 3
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

/** The engine's libraries that a script sees through an empty, read-only table, because some functions are replaced. */
export const WRAPPED_LIBRARIES = ['string', ...Object.keys(CODECS)];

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
  rawset: compact`return function(t, ...)
    if getmetatable(t) == 'readonly' then error('Attempt to modify a readonly table', 0) end
    return rawset(t, ...)
  end`,
  // Lua 5.1 has no `__pairs`. For a wrapped library, these two take the names from the engine's table.
  next: compact`return function(...)
    local t, key = ...
    if getmetatable(t) == 'readonly' then
      for name, library in next, {string = string, struct = struct, cjson = cjson, cmsgpack = cmsgpack} do
        if t == rawget(env, name) then
          key = next(library, key)
          if key == nil then return nil end
          return key, t[key]
        end
      end
    end
    return next(...)
  end`,
  pairs: compact`return function(...)
    if getmetatable((...)) == 'readonly' then return env.next, (...), nil end
    return pairs(...)
  end`,
  // The engine's `long` has 32 bits, which the next three make up for. `%d` could not print a time in milliseconds.
  string: compact`local function format(template, ...)
    local args, at = {...}, 0
    if type(template) ~= 'string' then return string.format(template, ...) end
    template = template:gsub('%%([-+ #0]*%d?%d?%.?%d?%d?)(.)', function(options, kind)
      if kind == '%' then return end
      at = at + 1
      local number = kind:find('[diuoxX]') and tonumber(args[at] or false)
      if not number or (number > -1 and number < 2^31) then return end
      local text = host('f', options .. kind .. string.format(' %.17g', number))
      args[at] = text or args[at]
      return text and '%s'
    end)
    return string.format(template, unpack(args, 1, select('#', ...)))
  end
  return readonly(setmetatable({format = format}, {__index = string}))`,
  __methods: compact`return function(value)
    if type(value) ~= 'string' then return value end
    return {format = function(_, ...) return env.string.format(value, ...) end}
  end`,
  tonumber: compact`return function(...)
    local text, base = ...
    local number = tonumber(...)
    if not number or not base or tonumber(base) == 10 then return number end
    local isNegative = tostring(text):find('-', 1, true)
    if number == 0 or (number < 2^32 - 1 and not isNegative) then return number end
    local high, low, digits = 0, 0, tostring(text):match('%w+')
    if tonumber(base) == 16 then digits = digits:gsub('^0[xX]', '') end
    for digit in digits:gmatch('.') do
      low = low * base + tonumber(digit, 36)
      high, low = high * base + math.floor(low / 2^32), low % 2^32
    end
    number = math.min(high * 2^32 + low, 2^64)
    return isNegative and number < 2^64 and (2^32 - high) * 2^32 - low or number
  end`,
  ...CODECS,
};

/** Lua chunks that return the value of a global, or of a field of `redis`. */
export const LIBRARY: ReadonlyMap<string, string> = new Map([
  ...Object.entries(GLOBALS),
  ...Object.entries(API).map(([name, source]) => [`redis.${name}`, source] as const),
  ...Object.entries(CONSTANTS).map(([name, value]) => [`redis.${name}`, `return ${JSON.stringify(value)}`] as const),
]);

export const REPLACED_GLOBALS: ReadonlySet<string> = new Set([
  'redis',
  'server',
  'KEYS',
  'ARGV',
  ...Object.keys(GLOBALS),
]);
