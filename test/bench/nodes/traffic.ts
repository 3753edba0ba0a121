/** Counts the messages and bytes that each simulated node sends to its peers. */
import { Channel } from '../../../src/raft/index.ts';
import type { SimNetwork } from '../../support/network.ts';
import { methodNameOf } from '../../support/transport/rpc-frames.ts';

/** A message is one frame, which can hold Raft messages of several groups. Bytes exclude framing, TCP and TLS. */
interface Volume {
  messages: number;
  bytes: number;
}

/** Per node and second, by kind: `all`, `Raft`, `Raft snapshot`, or an RPC method with its responses. Largest first. */
export type Traffic = ReadonlyMap<string, { readonly mean: Volume; readonly busiest: Volume }>;

const kindOf = (channel: Channel, frame: Uint8Array): string =>
  channel === Channel.Rpc ? methodNameOf(frame) : channel === Channel.Raft ? 'Raft' : 'Raft snapshot';

/** Returns the traffic during `work`. Means are over the nodes that sent anything. */
export async function measureTraffic(network: SimNetwork, work: () => Promise<unknown>): Promise<Traffic> {
  const sent = new Map<string, Map<string, Volume>>();
  network.onSend = (from, _to, channel, frame) => {
    for (const kind of ['all', kindOf(channel, frame)]) {
      const byNode = sent.get(kind) ?? sent.set(kind, new Map()).get(kind)!;
      const volume = byNode.get(from) ?? byNode.set(from, { messages: 0, bytes: 0 }).get(from)!;
      volume.messages++;
      volume.bytes += frame.length;
    }
  };
  const startMs = network.scheduler.nowMs;
  await work();
  network.onSend = null;
  const seconds = (network.scheduler.nowMs - startMs) / 1000;
  const kinds = [...sent].map(([kind, byNode]) => {
    const rates = (combine: (result: number, value: number) => number): Volume => ({
      messages: [...byNode.values()].reduce((result, { messages }) => combine(result, messages / seconds), 0),
      bytes: [...byNode.values()].reduce((result, { bytes }) => combine(result, bytes / seconds), 0),
    });
    return [
      kind,
      { mean: rates((sum, rate) => sum + rate / sent.get('all')!.size), busiest: rates(Math.max) },
    ] as const;
  });
  return new Map(kinds.sort(([, a], [, b]) => b.mean.bytes - a.mean.bytes));
}
