/** What a frame on the Rpc channel asks for, as far as faults are drawn by it. See rpc.ts. */

import { Method, unpack } from '../../src/kv/rpc/typed-rpc.js';
import { decodeCommand, type KvCommand } from '../../src/kv/store/index.js';

const REQUEST = 0;
const KIND_AT = 1;
const METHOD_AT = 2;
/** The body follows. */
export const HEADER_BYTES = 11;

/** The method of a request; null for any other frame. */
export const requestedMethod = (frame: Uint8Array): number | null =>
  frame[KIND_AT] === REQUEST ? frame[METHOD_AT]! : null;

/** Of a request whose arguments are packed (json-rpc.ts). */
export const bodyOf = (frame: Uint8Array): unknown => unpack(Buffer.from(frame.subarray(HEADER_BYTES)));

/** The command to install what this move has copied, of any of its rounds, on its way from shard to shard. */
export const isInstallOf = (frame: Uint8Array, move: number): boolean => isStepOf(frame, move, ['install']);

/** A step of this move, of one of these kinds, on its way to its destination. */
export function isStepOf(frame: Uint8Array, move: number, kinds: readonly KvCommand['kind'][]): boolean {
  if (requestedMethod(frame) !== Method.Page) return false;
  const { commands } = bodyOf(frame) as { commands: readonly Uint8Array[] };
  return commands.some((bytes) => {
    const decoded = decodeCommand(bytes);
    if (!('command' in decoded)) return false;
    const { command } = decoded;
    return kinds.includes(command.kind) && 'move' in command && command.move === move;
  });
}
