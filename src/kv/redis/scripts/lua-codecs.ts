/**
 * Corrects `struct`, `cjson` and `cmsgpack` for large numbers. The engine's `long` has 32 bits, and its casts clamp a
 * number that does not fit. The corrected functions behave as in Valkey on x86-64. See `LIBRARY` for how they are loaded.
 */
import { compact } from './lua-runtime.ts';

/** Takes the results of `pcall`, and raises an error as if the script had called the engine's function `name`. */
const CHECK = compact`local function check(name, ok, ...)
  if not ok then error((...):gsub("^(bad argument #%d+ to )'%?'", "%1'" .. name .. "'"), 3) end
  return ...
end
`;

const STRUCT = compact`local LONGS = {l = 'i8 ', L = 'I8 ', T = 'I8 '}
local function widen(template) return type(template) == 'string' and template:gsub('[lLT]', LONGS) or template end
-- Returns the options of a format. Each has the byte order and alignment before it as its mode, the position of its
-- value among the arguments of pack, and a size if it is an integer.
local parsed = setmetatable({}, {__mode = 'v'})
local function parse(template)
  local options = parsed[template]
  if options then return options end
  options = {widened = widen(template)}
  local order, alignment, at = '<', '', 2
  for text, letter in options.widened:match('%Z*'):gmatch('(([^ ])%d*)') do
    local size = letter:find('[bBhHiI]') and (tonumber(text:sub(2)) or struct.size(letter))
    options[#options + 1] = {text = text, mode = order .. alignment .. ' ', at = at, size = size, isCounted = text:find('^c0+$')}
    if letter == '<' or letter == '>' then order = letter elseif letter == '!' then alignment = text end
    if size or letter:find('[fdcs]') then at = at + 1 end
  end
  parsed[template] = options
  return options
end
local function ordered(bytes, mode) return mode:find('>') and bytes:reverse() or bytes end

local function pack(...)
  if type((...)) ~= 'string' then return (check('pack', pcall(struct.pack, ...))) end
  local options, args, fits = parse((...)), {...}, true
  local packed = check('pack', pcall(struct.pack, options.widened, select(2, ...)))
  for _, option in ipairs(options) do fits = fits and (not option.size or args[option.at] % 2^32 == args[option.at]) end
  if fits then return packed end
  local parts, length = {}, 0
  for _, option in ipairs(options) do
    local mode, size, at = option.mode, option.size, option.at
    -- The padding depends on the offset, so the option is packed behind a filler. No integer has over 32 bytes.
    local bytes = struct.pack(mode .. ('x'):rep(length % 32) .. option.text, args[at]):sub(length % 32 + 1)
    if size then
      local number = math.modf(args[at])
      local wide = struct.pack('<I4I' .. math.max(4, size - 4), number % 2^32, math.floor(number / 2^32) % 2^32)
      bytes = bytes:sub(1, #bytes - size) .. ordered(wide:sub(1, size), mode)
    end
    parts[#parts + 1], length = bytes, length + #bytes
  end
  return table.concat(parts)
end

local function unpackAll(...)
  local template, data = ...
  if type(template) ~= 'string' then check('unpack', pcall(struct.unpack, ...)) end
  local values, at = {}, check('unpack', pcall(struct.unpack, '', select(2, ...)))
  for _, option in ipairs(parse(template)) do
    local mode, size, value, after = option.mode, option.size
    -- The previous value is the length of c0. If the data is shorter, a call without data raises the engine's error.
    local length = option.isCounted and tonumber(table.remove(values) or false)
    if length then
      after = at + math.modf(length)
      if not (after >= at and after <= string.len(data) + 1) then check('unpack', pcall(struct.unpack, 'c1', '')) end
      value = string.sub(data, at, after - 1)
    else value, after = check('unpack', pcall(struct.unpack, mode .. option.text, data, at)) end
    if size and size > 4 then
      local halves = '<I4' .. (size < 8 and option.text:sub(1, 1) .. size - 4 or option.text:sub(1, 1))
      local low, high = struct.unpack(halves, ordered(string.sub(data, after - size, after - 1), mode))
      value = high * 2^32 + low
    end
    if after then values[#values + 1] = value end
    at = after or value
  end
  values[#values + 1] = at
  return unpack(values)
end

local function size(...)
  if select('#', ...) == 0 then check('size', pcall(struct.size)) end
  return (check('size', pcall(struct.size, widen((...)))))
end
return readonly({pack = pack, unpack = unpackAll, size = size})`;

/** The engine rejects a table with a key from 2^31 on, such as a time in milliseconds, as a sparse array. */
const CJSON = compact`local function withTextKeys(value, copies)
  if type(value) ~= 'table' or copies[value] then return copies[value] or value end
  local copy = {}
  copies[value] = copy
  for key, field in next, value do
    copy[type(key) == 'number' and key >= 2^31 and cjson.encode(key) or key] = withTextKeys(field, copies)
  end
  return copy
end
local function encode(...)
  local ok, text = pcall(cjson.encode, ...)
  if not ok and text:find('sparse') then ok, text = pcall(cjson.encode, withTextKeys(..., {})) end
  return (check('encode', ok, text))
end
return readonly(setmetatable({encode = encode}, {__index = cjson}))`;

/** The engine packs a number beyond 64 bits as the nearest 64-bit integer. Values with such an integer are packed again. */
const CMSGPACK = compact`local function repack(value, depth)
  if type(value) == 'number' and (value >= 2^63 or value < -2^63) then
    local float = struct.pack('>f', value)
    return struct.unpack('>f', float) == value and '\202' .. float or '\203' .. struct.pack('>d', value)
  end
  if type(value) ~= 'table' then return cmsgpack.pack(value) end
  -- The library packs nil for a table at this depth. Otherwise its header says whether the table is an array or a map.
  if depth == 16 then return cmsgpack.pack(nil) end
  local packed = cmsgpack.pack(value)
  local parts = {packed:match('^[\220\222]..') or packed:match('^[\221\223]....') or packed:sub(1, 1)}
  local isMap = packed:find('^[\128-\143\222\223]')
  for key, field in (isMap and pairs or ipairs)(value) do
    parts[#parts + 1] = (isMap and repack(key, depth + 1) or '') .. repack(field, depth + 1)
  end
  return table.concat(parts)
end
local function pack(...)
  local packed = check('pack', pcall(cmsgpack.pack, ...))
  if not packed:find('\207\127\255\255', 1, true) and not packed:find('\211\128\0\0', 1, true) then return packed end
  local parts = {...}
  for i = 1, select('#', ...) do parts[i] = repack(parts[i], 0) end
  return table.concat(parts)
end
return readonly(setmetatable({pack = pack}, {__index = cmsgpack}))`;

export const CODECS = { struct: CHECK + STRUCT, cjson: CHECK + CJSON, cmsgpack: CHECK + CMSGPACK };
