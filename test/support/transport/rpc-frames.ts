/** Inspects RPC frames, for faults that target particular requests. */

import { Method, unpack } from '../../../src/kv/cluster/rpc/typed-rpc.ts';
import { decodeCommand, type KvCommand } from '../../../src/kv/storage/store/index.ts';

const REQUEST = 0;
const KIND_AT = 1;
const METHOD_AT = 2;
export const HEADER_BYTES = 11;

/** Returns the method of a request, or null for any other frame. */
export const requestedMethod = (frame: Uint8Array): number | null =>
  frame[KIND_AT] === REQUEST ? frame[METHOD_AT]! : null;

/** Decodes the body of a MessagePack request. */
export const bodyOf = (frame: Uint8Array): unknown => unpack(Buffer.from(frame.subarray(HEADER_BYTES)));

/** True if the frame carries an Install of this move, from any round. */
export const isInstallOf = (frame: Uint8Array, move: number): boolean => isStepOf(frame, move, ['install']);

/** True if the frame carries one of these commands to the move's destination. */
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

const METHOD_NAMES = new Map<number, string>(Object.entries(Method).map(([name, id]) => [id, name]));

/** The name in `Method` of a request or its response. */
export const methodNameOf = (frame: Uint8Array): string => METHOD_NAMES.get(frame[METHOD_AT]!)!;
