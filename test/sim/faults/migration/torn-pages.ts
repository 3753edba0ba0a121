/**
 * The `torn_page` fault: removes a record from a migration page while keeping its checksums valid, as a bug in the
 * sender might. Only the slot digest can detect this.
 */

import { Method, pack, unpack } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import { decodeCommand, encodeCommand } from '../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { HEADER_BYTES, requestedMethod } from '../../../support/transport/rpc-frames.ts';

interface PageRequest {
  readonly shard: number;
  readonly commands: readonly Uint8Array[];
}

/** Returns the frame with one record removed, or null unless it carries a non-empty page. */
export function tornPage(frame: Uint8Array, random: SeededRandom): Uint8Array | null {
  if (requestedMethod(frame) !== Method.Page) return null;
  const request = unpack(Buffer.from(frame.subarray(HEADER_BYTES))) as PageRequest;
  const [first, ...behind] = request.commands;
  const decoded = decodeCommand(first!);
  if (!('command' in decoded) || decoded.command.kind !== 'page' || decoded.command.records.length === 0) return null;
  const page = decoded.command;
  const missing = random.int(0, page.records.length - 1);
  const records = page.records.filter((_, i) => i !== missing);
  const command = new Uint8Array(encodeCommand({ ...page, records }, decoded.timestampMs));
  return Buffer.concat([frame.subarray(0, HEADER_BYTES), pack({ ...request, commands: [command, ...behind] })]);
}
