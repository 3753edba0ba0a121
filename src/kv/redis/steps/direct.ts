/**
 * Helpers for *direct calls*. A direct call expresses a command or a MULTI block as plain requests to the store. Unlike
 * an optimistic commit, it reads no snapshot first, so it takes one round trip and never has to be repeated for a
 * conflict.
 */
import type { KvOutcome } from '../../api/index.ts';
import { type Allowance, UNCOUNTED_BYTES } from '../../api/limits/allowance.ts';
import { MAX_NARROW_TXN_KEYS } from '../../api/limits/cluster-limits.ts';
import { type DirectCall, keysOf } from '../commands/definition.ts';
import { findCommand } from '../commands/table.ts';
import type { Snapshot } from '../keyspace/workspace.ts';
import { CommandError, type Reply, toBuffer } from '../protocol/reply.ts';
import type { Step } from './step.ts';
import { bytesFound } from './store.ts';

/**
 * Returns a MULTI block as one transaction, if the block is small, watches no key, and each of its commands is an
 * unconditional write of a different key. Otherwise returns null.
 *
 * A block with an invalid command also returns null. Redis applies the other commands of such a block and replies with
 * an error for the invalid one, which only an optimistic commit can do.
 */
export function directBlock(
  { calls, names, watched, bytes }: Step,
  snapshot: Omit<Snapshot, 'keys'>,
): DirectCall | null {
  if (watched?.size !== 0 || calls.length !== names.length) return null;
  if (names.length > MAX_NARROW_TXN_KEYS || bytes > UNCOUNTED_BYTES) return null;
  const parts: DirectCall[] = [];
  try {
    for (const [i, args] of calls.entries()) {
      const command = findCommand(args);
      const call = keysOf(command, args).length === 1 && command.direct?.(args, snapshot);
      if (!call) return null;
      const request = call.request(toBuffer(names[i]!), null);
      if (request.kind === 'get' || request.condition.kind !== 'none') return null;
      parts.push(call);
    }
  } catch (error) {
    if (error instanceof CommandError) return null;
    throw error;
  }
  return {
    request: (key, idempotency) => parts[names.indexOf(key.toString('latin1'))]!.request(key, idempotency),
    reply: (outcomes) => parts.map((call, i) => call.reply([outcomes[i]!])!),
  };
}

/**
 * Returns the reply to a direct call. Returns undefined if the call has changed nothing and the command must run again
 * in an optimistic commit. That happens if the outcomes do not determine the reply, or if the values that were read
 * exceed the client's free memory: an optimistic commit can wait for memory, and a direct call cannot.
 */
export function directReply(call: DirectCall, outcomes: readonly KvOutcome[], allowance: Allowance): Reply | undefined {
  if (outcomes.length === 0) return undefined;
  const bytes = bytesFound(outcomes);
  if (bytes <= UNCOUNTED_BYTES) return call.reply(outcomes);
  const memory = allowance.reservation('redis');
  memory.record(bytes);
  const reply = memory.trySet(bytes) ? call.reply(outcomes) : undefined;
  if (reply === undefined) memory.set(0);
  return reply;
}
