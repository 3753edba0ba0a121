/** `defineCommand` and the field schemas that several controller commands share. */

import * as z from 'zod';
import { FIRST_LEVEL } from '../../model/feature-level.ts';
import { isSlotRanges, type SlotRanges } from '../../model/slot-ranges.ts';
import type { ControllerState } from '../controller-state.ts';
import type { ControllerResult } from './result.ts';

/** The log entry being applied. */
export interface EntryContext {
  readonly index: number;
  /** The entry's timestamp in cluster time, never lower than that of an earlier entry. For durations. */
  readonly timestampMs: number;
  /** The Unix time of the proposal, which goes back if clocks are corrected. For dates. */
  readonly unixMs: number;
}

interface CommandTraits<Command> {
  /** The feature level that the command needs. Use a function if only some of its fields need one. Default: 1. */
  readonly level?: number | ((command: Command) => number);
}

/**
 * Defines a command by its tag, its fields and its effect.
 *
 * `apply` must be deterministic and tolerate late or duplicate commands. Any text it writes into a row is part of the
 * state digest, so rewording it needs a new feature level. Except for `init` and `recover`, it runs only once there is
 * a map.
 */
export function defineCommand<Kind extends string, Fields extends z.ZodRawShape>(
  kind: Kind,
  fields: Fields,
  apply: (state: ControllerState, command: z.output<z.ZodObject<Fields>>, entry: EntryContext) => ControllerResult,
  { level = FIRST_LEVEL }: CommandTraits<z.output<z.ZodObject<Fields>>> = {},
) {
  return { kind, level, schema: z.object({ kind: z.literal(kind), ...fields }), apply };
}

export const field = {
  name: z.string().min(1).max(255),
  count: z.int().min(0),
  level: z.int().min(FIRST_LEVEL),
  shard: z.int().min(1),
  text: z.string().max(2_000),
  slots: z.custom<SlotRanges>(isSlotRanges, 'slots must be sorted, disjoint ranges within 0 to 16383'),
};
