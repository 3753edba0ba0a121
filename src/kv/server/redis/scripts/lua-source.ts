/** Adapts a script's source to the runtime. Line numbers stay the same. */
import type { Bytes } from '../protocol/reply.js';
import { REPLACED_GLOBALS } from './lua-runtime.js';

export function prepareSource(source: Bytes): Bytes {
  const names = REPLACED_GLOBALS.filter((name) => name === 'ARGV' || source.includes(name));
  return `local ${names}=${names.map((name) => `ARGV.${name}`)};${source}`;
}
