/** Passes each published message to every node, whether or not it has subscribers. See docs/design/redis.md. */
import type { NodeId, Random } from '../../../raft/index.ts';
import type { Message, MessageBus } from '../../api/index.ts';
import { ok, type Result } from '../../api/result.ts';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import { MessageLink, type MessageLinkOptions, publishMethod } from './message-link.ts';

/** A message can have thousands of receivers. Delivery stops after this long, and the sender sends the rest again. */
const DELIVERY_MS = 4;

interface BroadcasterOptions extends Pick<MessageLinkOptions, 'clock' | 'rpc' | 'peers'> {
  readonly random: Random;
}

export class Broadcaster implements MessageBus {
  /** A message counts as dropped once for each node that may not have got it. */
  readonly counts = { published: 0, dropped: 0 };
  readonly #options: MessageLinkOptions;
  readonly #links = new Map<NodeId, MessageLink>();
  /** The latest call from each node. */
  readonly #latest = new Map<NodeId, { readonly process: number; readonly sequence: number }>();
  #receive: (message: Message) => number = () => 0;

  constructor({ random, ...options }: BroadcasterOptions) {
    let process: number | undefined;
    let sequence = 0;
    const nextCall = () => {
      process ??= random.next();
      return { process, sequence: ++sequence };
    };
    this.#options = { ...options, nextCall, onDrop: () => this.counts.dropped++ };
    options.rpc.serve(publishMethod, (request) => this.#deliver(request));
  }

  setReceiver(receive: (message: Message) => number): void {
    this.#receive = receive;
  }

  publish(messages: readonly Message[], client: string): Promise<Result<readonly number[]>> {
    if (messages.length === 0) return Promise.resolve(ok([]));
    const nodes = [...this.#options.peers(), this.#options.rpc.self];
    for (const [node, link] of this.#links) if (link.isIdle && !nodes.includes(node)) this.#links.delete(node);
    this.counts.published += messages.filter(({ isProbe }) => !isProbe).length;
    const receivers = messages.map(() => 0);
    let left = nodes.length * messages.length;
    return new Promise((resolve) => {
      for (const node of nodes) {
        const link = this.#links.getOrInsertComputed(node, () => new MessageLink(node, this.#options));
        link.send(messages, client, (index, count) => {
          receivers[index]! += count;
          if (--left === 0) resolve(ok(receivers));
        });
      }
    });
  }

  close(): void {
    for (const link of this.#links.values()) link.close();
  }

  #deliver({ origin, process, sequence, messages }: RequestOf<typeof publishMethod>): number[] {
    const { clock } = this.#options;
    const latest = this.#latest.get(origin);
    // A call that has timed out can still arrive after its successor, through a relay or an old connection.
    if (latest?.process === process && latest.sequence >= sequence) return messages.map(() => 0);
    this.#latest.set(origin, { process, sequence });
    const endMs = clock.monotonicMs() + DELIVERY_MS;
    const receivers: number[] = [];
    for (const message of messages) {
      receivers.push(this.#receive({ ...message, payload: message.payload.toString('latin1') }));
      if (clock.monotonicMs() >= endMs) break;
    }
    return receivers;
  }
}
