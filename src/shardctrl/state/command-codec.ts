/**
 * Commands as bytes of a log entry:
 *
 *   entry := version:u8 json
 *   json  := { "stamp_ms": number, "rules": number, "command": ControllerCommand }     UTF-8
 *
 * `rules` says how the build that wrote it keeps plans, so that replicas make the same of an entry whatever their own build is.
 * Not there: 1, each plan is one for itself, and all receipts of an old one go at once. 2: a plan with nothing to do takes the place of
 * one before it that had nothing to do either, and receipts go a few with each command. 3: no drain is begun that leaves another one no
 * place. 4: the time of a pause does not count for how long moves have been under way.
 *
 * JSON, since the controller's log sees a few entries a second, and a person may have to read them one day.
 */
import * as z from 'zod';
import { type ControllerCommand, controllerCommandSchema } from './commands.js';

const VERSION = 1;
const RULES = 4;

const envelope = z.object({
  stamp_ms: z.number().min(0),
  rules: z.int().min(1).default(1),
  command: controllerCommandSchema,
});

export type DecodedCommand =
  | ({ readonly ok: true } & z.output<typeof envelope>)
  | { readonly ok: false; readonly detail: string };

/** `stamp_ms`: the leader's word for now, milliseconds since 1970. */
export function encodeControllerCommand(command: ControllerCommand, stampMs: number): Buffer {
  return Buffer.concat([Buffer.of(VERSION), Buffer.from(JSON.stringify({ stamp_ms: stampMs, rules: RULES, command }))]);
}

/** Never throws, whatever the bytes. */
export function decodeControllerCommand(data: Uint8Array): DecodedCommand {
  if (data.length === 0) return { ok: false, detail: 'an empty command' };
  if (data[0] !== VERSION) {
    return { ok: false, detail: `the command has format ${data[0]}, this build knows ${VERSION}` };
  }
  let json: unknown;
  try {
    json = JSON.parse(Buffer.from(data.buffer, data.byteOffset + 1, data.byteLength - 1).toString('utf8'));
  } catch {
    return { ok: false, detail: 'the command is no JSON' };
  }
  const parsed = envelope.safeParse(json);
  if (!parsed.success) return { ok: false, detail: z.prettifyError(parsed.error) };
  return { ok: true, ...parsed.data };
}
