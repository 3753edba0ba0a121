import { GCProfiler, type HeapSpaceStatistics } from 'node:v8';
import { describe, expect, it } from 'vitest';
import { type CallResult, type Reply, Rpc } from '../../../src/kv/rpc/rpc.js';
import { Method } from '../../../src/kv/rpc/typed-rpc.js';
import type { Channel, Clock, NodeId, PeerAddress, PeerEvent, Transport } from '../../../src/raft/index.js';
import { collectGarbage } from '../../support/collect-garbage.js';

/** Two nodes whose directions can be up or down apart from each other, as TCP streams can. */
class Pair {
  readonly #ends = new Map<NodeId, End>();

  end(self: NodeId): End {
    const end = new End(self, this.#ends);
    this.#ends.set(self, end);
    return end;
  }
}

class End implements Transport {
  readonly self: NodeId;
  readonly #ends: Map<NodeId, End>;
  readonly #up = new Set<NodeId>();
  #handler: ((from: NodeId, frame: Buffer) => void) | null = null;
  #listener: ((peer: NodeId, event: PeerEvent) => void) | null = null;

  constructor(self: NodeId, ends: Map<NodeId, End>) {
    this.self = self;
    this.#ends = ends;
  }

  event(peer: NodeId, event: PeerEvent): void {
    if (event.kind === 'up') this.#up.add(peer);
    else this.#up.delete(peer);
    this.#listener?.(peer, event);
  }

  send(to: NodeId, _channel: Channel, frame: Uint8Array): boolean {
    if (!this.#up.has(to)) return false;
    this.#ends.get(to)?.arrived(this.self, Buffer.from(frame));
    return true;
  }

  arrived(from: NodeId, frame: Buffer): void {
    this.#handler?.(from, frame);
  }

  onFrame(_channel: Channel, handler: (from: NodeId, frame: Buffer) => void): void {
    this.#handler = handler;
  }

  onPeer(listener: (peer: NodeId, event: PeerEvent) => void): void {
    this.#listener = listener;
  }

  setPeers(_peers: ReadonlyMap<NodeId, PeerAddress>): void {}

  async discover(): Promise<null> {
    return null;
  }

  async close(): Promise<void> {}
}

const clock: Clock = {
  monotonicMs: () => 0,
  wallMs: () => 0,
  after: () => ({ cancel: () => undefined }),
  soon: (task) => task(),
};
const UP: PeerEvent = { kind: 'up', incarnation: 'i' };

function setup() {
  const pair = new Pair();
  const asker = pair.end('a');
  const answerer = pair.end('b');
  let seed = 0;
  const random = { next: () => ++seed / 10 };
  const a = new Rpc(asker, clock, random, () => {});
  const b = new Rpc(answerer, clock, random, () => {});
  b.handle(Method.Hello, (_from, body, reply) => reply(Buffer.from(`heard ${body}`)));
  const results: CallResult[] = [];
  const ask = (): void => a.call('b', Method.Hello, Buffer.from('x'), 1_000, (result) => results.push(result));
  return { a, b, asker, answerer, results, ask };
}

const replies = (results: readonly CallResult[]): string[] =>
  results.map((result) => (result.kind === 'reply' ? String(result.body) : result.kind));

describe('calls between nodes', () => {
  it('says that a call was never sent where there is no connection', () => {
    const { results, ask } = setup();
    ask();
    expect(replies(results)).toEqual(['unsent']);
  });

  it('keeps the answer until the way back is connected', () => {
    const { asker, answerer, results, ask } = setup();
    asker.event('b', UP);
    ask();
    expect(replies(results)).toEqual([]);
    answerer.event('a', UP);
    expect(replies(results)).toEqual(['heard x']);
    answerer.event('a', { kind: 'lost' });
    ask();
    ask();
    answerer.event('a', UP);
    expect(replies(results)).toEqual(['heard x', 'heard x', 'heard x']);
  });

  it('forgets answers to a process that has ended, and calls are lost with the connection', () => {
    const { asker, answerer, results, ask } = setup();
    asker.event('b', UP);
    ask();
    answerer.event('a', { kind: 'gone' });
    answerer.event('a', UP);
    expect(replies(results)).toEqual([]);
    asker.event('b', { kind: 'lost' });
    expect(replies(results)).toEqual(['lost']);
  });

  it('answers what came before the node could, as soon as it can', () => {
    const { a, b, asker, answerer, results } = setup();
    asker.event('b', UP);
    answerer.event('a', UP);
    a.call('b', Method.Write, Buffer.from('early'), 1_000, (result) => results.push(result));
    expect(replies(results)).toEqual([]);
    b.handle(Method.Write, (from, body, reply) => reply(Buffer.from(`${body} of ${from}`)));
    expect(replies(results)).toEqual(['early of a']);
  });
});

/** What minor collections move to the old generation during `work`, where all that exists before it is old. */
function promotedBy(work: () => void): number {
  collectGarbage();
  collectGarbage();
  const old = (spaces: HeapSpaceStatistics[]): number =>
    spaces.find(({ spaceName }) => spaceName === 'old_space')!.spaceUsedSize;
  const profiler = new GCProfiler();
  profiler.start();
  work();
  const minor = profiler.stop().statistics.filter(({ gcType }) => gcType === 'Scavenge');
  expect(minor.length).toBeGreaterThan(1);
  return minor.reduce(
    (sum, { beforeGC, afterGC }) =>
      sum + Math.max(0, old(afterGC.heapSpaceStatistics) - old(beforeGC.heapSpaceStatistics)),
    0,
  );
}

it('what waited for a call that has been answered does not live on until a major collection', () => {
  const CALLS = 20_000;
  const REQUEST_BYTES = 16_384;
  const { a, b, asker, answerer } = setup();
  asker.event('b', UP);
  answerer.event('a', UP);
  const waiting: Reply[] = [];
  b.handle(Method.Hello, (_from, _body, reply) => waiting.push(reply));
  const promotedBytes = promotedBy(() => {
    for (let i = 0; i < CALLS; i++) {
      const request = Buffer.alloc(REQUEST_BYTES).toString('latin1');
      a.call('b', Method.Hello, Buffer.of(), 1_000, () => request);
      if (waiting.length === 8) for (const reply of waiting.splice(0)) reply(Buffer.of());
    }
  });
  expect(promotedBytes / (CALLS * REQUEST_BYTES)).toBeLessThan(0.1);
});
