/**
 * Corrects `struct`, `cjson` and `cmsgpack` for large numbers. The engine's `long` has 32 bits, and its casts clamp a
 * number that does not fit. The corrected functions behave as in Valkey on x86-64. See `LIBRARY` for how they are loaded.
 */
import { compact } from './lua-runtime.js';

/** Takes the results of `pcall`, and raises an error as if the script had called the engine's function `name`. */
const CHECK = compact`local function check(name, ok, ...)
  if not ok then error((...):gsub("^(bad argument #%d+ to )'%?'", "%1'" .. name .. "'"), 3) end
  return ...
end
`;

const STRUCT = compact`local LONGS = {l = 'i8 ', L = 'I8 ', T = 'I8 '}
local function widen(template) return type(template) == 'string' and template:gsub('[lLT]', LONGS) or template end
-- Iterates over a format. Yields each option, the byte order and alignment before it, and its size if it is an integer.
local function options(template)
  local nextOption, order, alignment = tostring(widen(template)):match('%Z*'):gmatch('((.)%d*)'), '<', ''
  return function()
    local option, letter = nextOption()
    if option == ' ' then option, letter = nextOption() end
    if not option then return end
    local mode = order .. alignment .. ' '
    if letter == '<' or letter == '>' then order = letter elseif letter == '!' then alignment = option end
    return option, mode, letter:find('[bBhHiI]') and (tonumber(option:sub(2)) or struct.size(letter))
  end
end
local function ordered(bytes, mode) return mode:find('>') and bytes:reverse() or bytes end

local function pack(...)
  if select('#', ...) == 0 then check('pack', pcall(struct.pack)) end
  check('pack', pcall(struct.pack, widen((...)), select(2, ...)))
  local args, at, parts, length = {...}, 2, {}, 0
  for option, mode, size in options((...)) do
    -- The padding depends on the offset, so the option is packed behind a filler. No integer has over 32 bytes.
    local bytes = struct.pack(mode .. ('x'):rep(length % 32) .. option, args[at]):sub(length % 32 + 1)
    if size then
      local number = math.modf(args[at])
      local wide = struct.pack('<I4I' .. math.max(4, size - 4), number % 2^32, math.floor(number / 2^32) % 2^32)
      bytes = bytes:sub(1, #bytes - size) .. ordered(wide:sub(1, size), mode)
    end
    if size or option:find('[fdcs]') then at = at + 1 end
    parts[#parts + 1], length = bytes, length + #bytes
  end
  return table.concat(parts)
end

local function unpackAll(...)
  local template, data = ...
  if type(template) ~= 'string' then check('unpack', pcall(struct.unpack, ...)) end
  local values, at = {}, check('unpack', pcall(struct.unpack, '', select(2, ...)))
  for option, mode, size in options(template) do
    -- The previous value is the length of c0. The engine gets that as a fixed length, except for 0, which it cannot express.
    local length = option:find('^c0+$') and tonumber(table.remove(values) or false)
    local value, after = '', at
    if length then option = ('c%d'):format(length >= 0 and length < 2^30 and length or 2^30) end
    if not length or option ~= 'c0' then value, after = check('unpack', pcall(struct.unpack, mode .. option, data, at)) end
    if size and size > 4 then
      local highOption = option:sub(1, 1) .. math.min(4, size - 4)
      local low, high = struct.unpack('<I4' .. highOption, ordered(string.sub(data, after - size, after - 1), mode))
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
