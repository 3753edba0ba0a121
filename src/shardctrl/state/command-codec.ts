/**
 * Encodes controller commands as log entries. The log sees only a few entries per second, so it uses readable JSON.
 *
 *   entry := version:u8 json
 *   json  := { "timestampMs": number, "rules": number, "command": ControllerCommand }     UTF-8
 *
 * `rules` versions the apply logic, so that a newer replica applies an old entry exactly as its writer did:
 *
 *   1  The default if absent.
 *   2  A no-op plan replaces a preceding no-op plan. Receipts of pruned plans are deleted incrementally.
 *   3  A drain is rejected if it would leave another drain without a destination.
 *   4  Time spent paused is excluded from a move's duration.
 *
 * Later changes depend on the feature level instead, which also keeps them away from older replicas.
 */

import * as z from 'zod';
import { type ControllerCommand, controllerCommandSchema } from './commands/registry.js';

const VERSION = 1;
const RULES = 4;

const envelope = z.object({
  timestampMs: z.number().min(0),
  rules: z.int().min(1).max(RULES).default(1),
  command: controllerCommandSchema,
});

type DecodedCommand =
  | ({ readonly ok: true } & z.output<typeof envelope>)
  | { readonly ok: false; readonly detail: string };

/** `stampMs` is the proposal timestamp (Unix time). */
export function encodeControllerCommand(command: ControllerCommand, stampMs: number): Buffer {
  return Buffer.concat([
    Buffer.of(VERSION),
    Buffer.from(JSON.stringify({ timestampMs: stampMs, rules: RULES, command })),
  ]);
}

/** Decodes and validates an entry. Never throws. */
export function decodeControllerCommand(data: Uint8Array): DecodedCommand {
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
  return { ok: true, ...parsed.data };
}
