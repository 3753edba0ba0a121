/** The interface that every log command implements. Definitions are listed in ../registry.ts. */

import { ByteReader } from '../../../../raft/byte-reader.ts';
import type { EngineRange, RowPins } from '../../../../raft/index.ts';
import { FIRST_LEVEL, type SlotRanges } from '../../../../shardctrl/index.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { COMMAND_HEAD_BYTES } from '../format/command-fields.ts';
import type { StoreState } from '../state/store-state.ts';

export interface Tagged {
  readonly kind: string;
}

export interface CommandDefinition<Command extends Tagged, Result extends Tagged> {
  readonly kind: Command['kind'];
  /** Identifies the command in the log. Never change or reuse a tag. */
  readonly tag: number;
  /** The kinds of result that `apply` returns. */
  readonly results: readonly Result['kind'][];
  /** The feature level that introduced the command. It has no effect on a shard below that level. Default: 1. */
  readonly level?: number;
  /** Optional fields that a later feature level has added. A command that uses them needs that level. */
  readonly extension?: { readonly level: number; isUsedBy(command: Command): boolean } | undefined;
  /** The command can grow the shard, so the leader rejects it while disk space is low. */
  readonly addsData?: boolean;
  /** The command's timestamp does not advance the replicated clock. */
  readonly ignoresTimestamp?: boolean;
  /** The command is a client's write to one key. Set by `defineWrite`. */
  readonly isWrite?: boolean;
  /** The write has a `ttlMs` field. The leader holds back a non-zero TTL until it can trust its clock. */
  readonly takesTtl?: boolean;
  /** The body starts with a `traits` byte, which takes the place of `addsData` and `takesTtl`. */
  readonly hasTraits?: boolean;
  /** For a command without such a byte: derives the traits without decoding it. Must not throw. */
  traitsIn?(bytes: Buffer): number;
  /** Encodes the command, leaving the first `COMMAND_HEAD_BYTES` for the caller to fill. */
  encode(command: Command): Buffer;
  /** Decodes a command whose header has been checked. Throws `DecodeError`. */
  decode(bytes: Buffer): Command;
  /** For a command with several writes: counts them without decoding it. Must not throw. */
  countWrites?(bytes: Buffer): number;
  /** Returns the slots that `apply` may take out of state `None`. The replica first deletes their unowned rows. */
  claims?(state: StoreState, command: Command): SlotRanges;
  /**
   * Lists the keys of the rows that `apply` may read, so that it does not block on the disk. Also called when the entry
   * is appended, on an earlier state. Must not throw.
   */
  reads?(state: StoreState, command: Command): readonly Buffer[];
  /** Loads rows that depend on the exact state into `pins`. Called right before `apply`, until it returns null. */
  load?(state: StoreState, command: Command, pins: RowPins): Promise<void> | null;
  /** Lists the short ranges of rows that `apply` reads from `StoreState.loadedRanges`. */
  readsRanges?(command: Command): readonly EngineRange[] | undefined;
  /** Applies the command of the entry at `index` and `term`. Must be deterministic, and may throw only `CorruptStateError`. */
  apply(state: StoreState, command: Command, index: number, term: number): Result;
}

/** Returns the feature level that a command needs, apart from any commands nested in it. */
export const requiredLevel = <Command extends Tagged>(
  { level = FIRST_LEVEL, extension }: CommandDefinition<Command, Tagged>,
  command: Command,
): number => (extension?.isUsedBy(command) ? Math.max(level, extension.level) : level);

export interface BodyCodec<Command> {
  write(writer: ByteWriter, command: Command): void;
  read(reader: ByteReader): Omit<Command, 'kind'>;
}

const BLANK_HEADER = new Uint8Array(COMMAND_HEAD_BYTES);

/** Defines an internal command. For a client's write to a key, use `defineWrite`. */
export function defineCommand<Command extends Tagged, Result extends Tagged>(
  spec: Omit<CommandDefinition<Command, Result>, 'encode' | 'decode'> & BodyCodec<Command>,
): CommandDefinition<Command, Result> {
  return {
    ...spec,
    encode(command) {
      const writer = new ByteWriter().raw(BLANK_HEADER);
      spec.write(writer, command);
      return writer.done();
    },
    decode(bytes) {
      const reader = new ByteReader(bytes, COMMAND_HEAD_BYTES);
      const command = { kind: spec.kind, ...spec.read(reader) } as Command;
      reader.end();
      return command;
    },
  };
}
