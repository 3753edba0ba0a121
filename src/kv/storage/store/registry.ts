/** Lists every command that a shard's log can contain. Encoding, dispatch and the union types derive from this list. */

import type { WriteCommand, WriteResult } from '../../api/data/keys.ts';
import { WRITES } from './commands/apply-write.ts';
import { batch } from './commands/batch.ts';
import type { CommandDefinition } from './commands/definition.ts';
import { deleteKeys } from './commands/delete-keys.ts';
import { expire } from './commands/expire.ts';
import { recordOutcome } from './commands/record-outcome.ts';
import { setLevel } from './commands/set-level.ts';
import { setReadOnly } from './commands/set-read-only.ts';
import { trim } from './commands/trim.ts';
import type { Malformed } from './format/types.ts';
import { forget } from './migration/forget-command.ts';
import { page } from './migration/page-command.ts';
import { restoreCancel, restoreClose, restoreOpen } from './migration/restore-commands.ts';
import {
  abortImport,
  beginExport,
  fence,
  freeze,
  init,
  install,
  release,
  thaw,
  unfreeze,
} from './migration/slot-commands.ts';
import { fenceMoves, reassign } from './recovery/recovery-commands.ts';
import { txnCommit } from './txn/commit-command.ts';
import { txnBegin, txnDecide, txnForget, txnResolve } from './txn/home-commands.ts';
import { txnLock } from './txn/lock-command.ts';
import { txnFinish, txnPrepare } from './txn/participant-commands.ts';
import { txn } from './txn/txn-command.ts';
import { mark } from './verify/mark-command.ts';

/** The writes to a key, then the other commands in order of tag. Tags 5 and 8 are unused. */
const COMMANDS = [
  ...Object.values(WRITES),
  expire,
  page,
  init,
  mark,
  forget,
  beginExport,
  freeze,
  install,
  fence,
  thaw,
  abortImport,
  unfreeze,
  release,
  setLevel,
  txn,
  txnBegin,
  txnPrepare,
  txnDecide,
  txnResolve,
  txnFinish,
  txnForget,
  trim,
  restoreClose,
  restoreOpen,
  restoreCancel,
  fenceMoves,
  reassign,
  batch,
  txnLock,
  txnCommit,
  setReadOnly,
  deleteKeys,
  recordOutcome,
] as const;

type Registered = (typeof COMMANDS)[number];
export type KvCommand = ReturnType<Registered['decode']>;
export type KvResult = ReturnType<Registered['apply']> | Malformed;
export type AnyDefinition = CommandDefinition<KvCommand, KvResult>;

const byTag: (AnyDefinition | undefined)[] = [];
const byKind = new Map<string, AnyDefinition>();
for (const definition of COMMANDS) {
  const { tag, kind } = definition;
  if (byTag[tag] !== undefined || byKind.has(kind)) throw new Error(`invariant: duplicate command ${kind}, tag ${tag}`);
  byTag[tag] = definition;
  byKind.set(kind, definition);
}

export const RESULT_KINDS: ReadonlySet<unknown> = new Set(COMMANDS.flatMap(({ results }) => results));
const WRITE_RESULT_KINDS: ReadonlySet<string> = new Set(
  COMMANDS.flatMap(({ isWrite, results }) => (isWrite ? results : [])),
);

export const isWrite = (command: KvCommand): command is WriteCommand => 'key' in command;

/** True for the result of a write that was evaluated against its key, as opposed to rejected beforehand. */
export const isWriteResult = (result: KvResult): result is WriteResult =>
  result.kind !== 'conflict' &&
  result.kind !== 'not_serving' &&
  result.kind !== 'blocked' &&
  WRITE_RESULT_KINDS.has(result.kind);

export const definitionOf = (command: KvCommand): AnyDefinition => byKind.get(command.kind)!;

export const definitionOfTag = (tag: number): AnyDefinition | undefined => byTag[tag];
