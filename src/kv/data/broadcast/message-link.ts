/** Sends messages to one node in order, with one call in flight. What is published meanwhile shares the next call. */
import * as z from 'zod';
import type { Clock, NodeId } from '../../../raft/index.ts';
import type { Message } from '../../api/index.ts';
import type { Rpc } from '../../cluster/rpc/rpc.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import { delay } from '../../cluster/rpc/waiting.ts';
import { bytes as binary } from '../list/page-reader.ts';

/** Publishers stop waiting for a node that takes this long to respond. */
const WAIT_MS = 1_000;
const TIMEOUT_MS = 3_000;
const RETRY_MS = 50;
/** Limits the messages that are queued for an unresponsive node, which may only be paused or about to connect. */
export const BACKLOG = { bytes: 8 * 1_048_576, ms: 5_000 } as const;
const CALL_BYTES = 256 * 1024;
/** The memory of a queued message besides its content. */
const MESSAGE_BYTES = 256;

/** The response has the numbers of receivers of the first messages. The others have not been delivered. */
export const publishMethod = defineMethod(
  Method.Publish,
  z.object({
    /** The publishing node. The sender of the RPC does not tell, because the call may have been relayed. */
    origin: z.string(),
    process: z.number(),
    sequence: z.number(),
    messages: z.array(
      z.object({
        database: z.number(),
        channel: z.string(),
        payload: binary,
        reach: z.array(z.number()).optional(),
        isProbe: z.boolean().optional(),
      }),
    ),
  }),
  z.array(z.number()),
);

export interface MessageLinkOptions {
  readonly clock: Clock;
  readonly rpc: Rpc;
  /** Returns the other nodes of the cluster. */
  readonly peers: () => readonly NodeId[];
  /** Returns what identifies the next call. */
  readonly nextCall: () => { readonly process: number; readonly sequence: number };
  /** Called for each message that the node may not have got. */
  readonly onDrop: () => void;
}

interface Entry {
  readonly message: Message;
  readonly client: string;
  readonly bytes: number;
  readonly queuedMs: number;
  /** Null once the publisher has stopped waiting. Until then, its own budget covers the memory. */
  done: ((receivers: number) => void) | null;
}

export class MessageLink {
  readonly #node: NodeId;
  readonly #options: MessageLinkOptions;
  /** By client, in the order of their turns. None is empty. */
  readonly #queues = new Map<string, Entry[]>();
  #bytes = 0;
  #isRunning = false;
  /** True while the node is unresponsive. Messages are still queued for it, but their publishers do not wait. */
  #isLagging = false;
  #isClosed = false;

  constructor(node: NodeId, options: MessageLinkOptions) {
    this.#node = node;
    this.#options = options;
  }

  get isIdle(): boolean {
    return !this.#isRunning;
  }

  /** Calls `done` once per message, with 0 if the node does not respond. */
  send(messages: readonly Message[], client: string, done: (index: number, receivers: number) => void): void {
    const queuedMs = this.#options.clock.monotonicMs();
    const queue = this.#queues.get(client) ?? [];
    for (const [index, message] of messages.entries()) {
      const bytes = MESSAGE_BYTES + message.channel.length + message.payload.length;
      if (this.#isLagging) done(index, 0);
      if (this.#isLagging && this.#bytes > BACKLOG.bytes) {
        this.#options.onDrop();
        continue;
      }
      queue.push({ message, client, bytes, queuedMs, done: this.#isLagging ? null : (count) => done(index, count) });
      this.#bytes += bytes;
    }
    if (queue.length > 0) this.#queues.set(client, queue);
    if (!this.#isRunning) void this.#run();
  }

  close(): void {
    this.#isClosed = true;
    this.#stopWaiting();
  }

  async #run(): Promise<void> {
    const { clock, rpc, peers } = this.#options;
    this.#isRunning = true;
    // Keep calling an unresponsive node even without messages, or the next publisher would wait for it again.
    for (let isSilent = false; !this.#isClosed && (this.#queues.size > 0 || isSilent);) {
      const kind = await this.#call(this.#nextEntries());
      isSilent = kind === 'lost' && peers().includes(this.#node);
      if (kind !== 'reply') await delay(clock, RETRY_MS);
      // A local call completes without returning to the event loop, so yield between two of them.
      else if (this.#node === rpc.self && this.#queues.size > 0) await new Promise<void>((next) => clock.soon(next));
    }
    this.#isRunning = false;
    this.#isLagging = this.#isClosed;
  }

  async #call(entries: readonly Entry[]) {
    const { clock, rpc, nextCall } = this.#options;
    const timer = clock.after(WAIT_MS, () => this.#stopWaiting());
    // A string would be converted to UTF-8, which is slow for binary data and doubles its size.
    const messages = entries.map(({ message }) => ({ ...message, payload: Buffer.from(message.payload, 'latin1') }));
    const result = await rpc.request(
      this.#node,
      publishMethod,
      { origin: rpc.self, ...nextCall(), messages },
      TIMEOUT_MS,
    );
    timer.cancel();
    if (result.kind === 'reply') {
      this.#isLagging = this.#isClosed;
      this.#remove(entries.slice(0, result.value.length), result.value);
    } else {
      this.#stopWaiting();
      // Messages that may have arrived are never sent again.
      if (result.kind !== 'unsent') this.#remove(entries, null);
    }
    return result.kind;
  }

  /** Takes an equal share from each client, and at least one message from the first. */
  #nextEntries(): Entry[] {
    const oldestMs = this.#options.clock.monotonicMs() - BACKLOG.ms;
    for (const queue of [...this.#queues.values()]) {
      const current = queue.findIndex(({ queuedMs, done }) => queuedMs > oldestMs || done !== null);
      this.#remove(queue.slice(0, current < 0 ? undefined : current), null);
    }
    const entries: Entry[] = [];
    let bytes = 0;
    for (const queue of this.#queues.values()) {
      const end = Math.min(CALL_BYTES, bytes + CALL_BYTES / this.#queues.size);
      for (let at = 0; at < queue.length && bytes < end; at++) {
        entries.push(queue[at]!);
        bytes += queue[at]!.bytes;
      }
    }
    return entries;
  }

  /**
   * Removes the first entries of some clients, whose next turn then comes last.
   * @param receivers null if the messages are dropped
   */
  #remove(entries: readonly Entry[], receivers: readonly number[] | null): void {
    const counts = new Map<string, number>();
    for (const [i, { client, bytes, done }] of entries.entries()) {
      counts.set(client, (counts.get(client) ?? 0) + 1);
      this.#bytes -= bytes;
      done?.(receivers?.[i] ?? 0);
      if (receivers === null) this.#options.onDrop();
    }
    for (const [client, count] of counts) {
      const rest = this.#queues.get(client)!.slice(count);
      this.#queues.delete(client);
      if (rest.length > 0) this.#queues.set(client, rest);
    }
  }

  #stopWaiting(): void {
    if (this.#isLagging) return;
    this.#isLagging = true;
    for (const entry of [...this.#queues.values()].flat()) {
      entry.done?.(0);
      entry.done = null;
    }
  }
}
