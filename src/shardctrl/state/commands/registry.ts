/**
 * Collects all controller commands and derives their schema, types and dispatch. To add a command, export a
 * `defineCommand` from one of the modules imported here, which must export nothing else.
 */

import * as z from 'zod';
import { isRecovering } from '../../model/shard-map.ts';
import type { ControllerState } from '../controller-state.ts';
import * as access from './access.ts';
import * as backup from './backup.ts';
import * as batch from './batch.ts';
import * as cluster from './cluster.ts';
import type { EntryContext } from './define.ts';
import * as members from './members.ts';
import * as planLifecycle from './plan-lifecycle.ts';
import * as planStart from './plan-start.ts';
import * as quotas from './quotas.ts';
import * as readOnly from './read-only.ts';
import * as recovery from './recovery.ts';
import * as replacement from './replacement.ts';
import * as restore from './restore.ts';
import type { ControllerResult } from './result.ts';
import * as upgrade from './upgrade.ts';
import * as verification from './verification.ts';

const COMMANDS = Object.values({
  ...access,
  ...backup,
  ...batch,
  ...cluster,
  ...members,
  ...planLifecycle,
  ...planStart,
  ...quotas,
  ...readOnly,
  ...recovery,
  ...replacement,
  ...restore,
  ...upgrade,
  ...verification,
});
const BY_KIND = new Map(COMMANDS.map((command) => [command.kind, command]));

type Schema = (typeof COMMANDS)[number]['schema'];

export const controllerCommandSchema = z.discriminatedUnion(
  'kind',
  COMMANDS.map(({ schema }) => schema) as [Schema, ...Schema[]],
);

/** A command as proposed: fields with a default are optional. */
export type ControllerCommand = z.input<Schema>;
/** A command as decoded: validated, with defaults filled in. */
export type CheckedCommand = z.output<Schema>;

/** The feature level that the cluster needs for this command. */
export function requiredLevel(command: CheckedCommand): number {
  const { level } = BY_KIND.get(command.kind)!;
  return typeof level === 'number' ? level : level(command as never);
}

export function applyCommand(state: ControllerState, command: CheckedCommand, entry: EntryContext): ControllerResult {
  if (command.kind !== 'init' && command.kind !== 'recover') {
    if (state.map === null) return { kind: 'not_initialised' };
    if (isRecovering(state.map)) return { kind: 'nothing', detail: "'quorate recover' has not finished" };
  }
  if (requiredLevel(command) > state.level) return { kind: 'upgrade_required' };
  // TypeScript cannot tell that the definition found by `kind` accepts this member of the union.
  return BY_KIND.get(command.kind)!.apply(state, command as never, entry);
}
