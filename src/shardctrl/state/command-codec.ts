/**
 * Encodes controller commands as log entries. The log sees only a few entries per second, so it uses readable JSON.
 *
 *   entry := version:u8 json
 *   json  := { "timestampMs": number, "unixMs": number, "command": ControllerCommand }     UTF-8
 */

import * as z from 'zod';
import { NEWEST_LEVEL } from '../model/feature-level.ts';
import { type ControllerCommand, controllerCommandSchema } from './commands/registry.ts';

const VERSION = 1;

const envelope = z.object({
  timestampMs: z.number().min(0),
  unixMs: z.number().min(0),
  command: controllerCommandSchema,
});

type DecodedCommand =
  ({ readonly ok: true } & z.output<typeof envelope>) | { readonly ok: false; readonly detail: string };

/** `timestampMs` is the proposal timestamp in cluster time, and `unixMs` the same instant in Unix time. */
export function encodeControllerCommand(command: ControllerCommand, timestampMs: number, unixMs = timestampMs): Buffer {
  return Buffer.concat([Buffer.of(VERSION), Buffer.from(JSON.stringify({ timestampMs, unixMs, command }))]);
}

/** Decodes and validates an entry. One that sets a level above `supportedLevel` is invalid. Never throws. */
export function decodeControllerCommand(data: Uint8Array, supportedLevel = NEWEST_LEVEL): DecodedCommand {
  if (data.length === 0) return { ok: false, detail: 'empty command' };
  if (data[0] !== VERSION) {
    return { ok: false, detail: `unsupported command format ${data[0]} (expected ${VERSION})` };
  }
  let json: unknown;
  try {
    json = JSON.parse(Buffer.from(data.buffer, data.byteOffset + 1, data.byteLength - 1).toString('utf8'));
  } catch {
    return { ok: false, detail: 'command is not valid JSON' };
  }
  const parsed = envelope.safeParse(json);
  if (!parsed.success) return { ok: false, detail: z.prettifyError(parsed.error) };
  const { command } = parsed.data;
  if ('level' in command && command.level > supportedLevel)
    return { ok: false, detail: `sets feature level ${command.level}` };
  return { ok: true, ...parsed.data };
}
