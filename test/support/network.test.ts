import { describe, expect, it } from 'vitest';
import { Channel, type PeerAddress } from '../../src/raft/index.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import { SimClock, SimScheduler } from './clock.ts';
import { type NetworkFaults, SimNetwork } from './network.ts';
import { SimTransport } from './transport/sim-transport.ts';

/** Three connected nodes and a log of all they see. */
class Trio {
  readonly scheduler = new SimScheduler();
  readonly network: SimNetwork;
  readonly clocks = new Map<string, SimClock>();
  readonly nodes = new Map<string, SimTransport>();
  readonly log: string[] = [];
  readonly names = ['n1', 'n2', 'n3'];

  constructor(seed: number) {
    this.network = new SimNetwork(this.scheduler, new SeededRandom(seed));
    for (const name of this.names) this.open(name);
  }

  open(self: string): void {
    const clock = new SimClock(this.scheduler);
    const incarnation = `${self}-i`;
    const node = new SimTransport(this.network, { self, address: self, incarnation, clusterId: () => 'c', clock });
    for (const channel of Object.values(Channel)) {
      node.onFrame(channel, (from, frame) => this.log.push(`${from}>${self}/${channel}/${frame.toString()}`));
    }
    node.onPeer((peer, event) => this.log.push(`${self}: ${peer} ${event.kind}`));
    node.setPeers(new Map(this.names.map((n): [string, PeerAddress] => [n, { address: n, incarnation: `${n}-i` }])));
    this.clocks.set(self, clock);
    this.nodes.set(self, node);
  }

  static async up(seed: number, faults: Partial<NetworkFaults> = {}): Promise<Trio> {
    const trio = new Trio(seed);
    await trio.scheduler.runFor(2000);
    expect(trio.log.filter((line) => line.endsWith('up')).length).toBe(6);
    trio.log.length = 0;
    trio.network.setFaults(faults);
    return trio;
  }

  send(from: string, to: string, text: string, channel: Channel = Channel.Raft): boolean {
    return this.nodes.get(from)!.send(to, channel, Buffer.from(text));
  }

  /** Sends one frame in every direction and returns those that arrived. */
  async reach(): Promise<string[]> {
    this.log.length = 0;
    for (const a of this.names) for (const b of this.names) if (a !== b) this.send(a, b, 'x');
    await this.scheduler.runFor(100);
    return this.log
      .filter((line) => line.includes('/'))
      .map((line) => line.split('/')[0]!)
      .sort();
  }
}

describe('SimNetwork', () => {
  it('replays exactly under the same seed, and differs under another', async () => {
    const run = async (seed: number): Promise<string[]> => {
      const trio = await Trio.up(seed, { loss: 0.1, duplicate: 0.1, reorder: 0.2, reset: 0.01, delayMaxMs: 20 });
      for (let i = 0; i < 300; i++) {
        trio.send(trio.names[i % 3]!, trio.names[(i + 1) % 3]!, `${i}`, (i % 3) as Channel);
        await trio.scheduler.runFor(5);
      }
      await trio.scheduler.runFor(10_000);
      return trio.log;
    };
    const first = await run(1);
    expect(first.length).toBeGreaterThan(200);
    expect(await run(1)).toEqual(first);
    expect(await run(2)).not.toEqual(first);
  });

  it('drops, duplicates and reorders Raft frames, but keeps other channels in order', async () => {
    const trio = await Trio.up(3, { loss: 0.2, duplicate: 0.2, reorder: 0.2, reorderMs: 5000 });
    for (let i = 0; i < 300; i++) {
      trio.send('n1', 'n2', `${i}`, Channel.Raft);
      trio.send('n1', 'n2', `${i}`, Channel.Rpc);
      await trio.scheduler.runFor(10);
    }
    await trio.scheduler.runFor(10_000);
    const of = (channel: Channel): number[] =>
      trio.log.filter((line) => line.split('/')[1] === `${channel}`).map((line) => Number(line.split('/')[2]));
    const raft = of(Channel.Raft);
    const rpc = of(Channel.Rpc);
    const sorted = (list: number[]): number[] => [...list].sort((a, b) => a - b);
    expect(raft).not.toEqual(sorted(raft));
    expect(new Set(raft).size).toBeLessThan(raft.length);
    expect(new Set(raft).size).toBeLessThan(300);
    expect(rpc).toEqual(sorted(rpc));
    expect(new Set(rpc).size).toBe(rpc.length);
    expect(rpc.length).toBeLessThan(300);
  });

  it('blocks one way, both ways, and around a bridge, until healed', async () => {
    const trio = await Trio.up(4);
    const all = ['n1>n2', 'n1>n3', 'n2>n1', 'n2>n3', 'n3>n1', 'n3>n2'];
    expect(await trio.reach()).toEqual(all);
    trio.network.partition('n1', 'n2', true);
    expect(await trio.reach()).toEqual(all.filter((way) => way !== 'n1>n2'));
    trio.network.heal();
    await trio.scheduler.runFor(100);
    trio.network.bridge('n2', ['n1', 'n2'], ['n2', 'n3']);
    expect(await trio.reach()).toEqual(['n1>n2', 'n2>n1', 'n2>n3', 'n3>n2']);
    trio.network.heal();
    await trio.scheduler.runFor(100);
    expect(await trio.reach()).toEqual(all);
  });

  it('delivers late and in order what a short partition held back', async () => {
    const trio = await Trio.up(5);
    trio.network.partition('n1', 'n2');
    for (let i = 0; i < 20; i++) trio.send('n1', 'n2', `${i}`);
    await trio.scheduler.runFor(3000);
    expect(trio.log).toEqual([]);
    trio.network.heal();
    for (let i = 20; i < 40; i++) trio.send('n1', 'n2', `${i}`);
    await trio.scheduler.runFor(100);
    expect(trio.log).toEqual(Array.from({ length: 40 }, (_, i) => `n1>n2/0/${i}`));
  });

  it('times out a connection during a long partition and reconnects afterwards', async () => {
    const trio = await Trio.up(6);
    trio.network.partition('n1', 'n2');
    expect(trio.send('n1', 'n2', 'x')).toBe(true);
    await trio.scheduler.runFor(11_000);
    expect(trio.log).toEqual(['n1: n2 lost']);
    expect(trio.send('n1', 'n2', 'y')).toBe(false);
    trio.network.heal();
    await trio.scheduler.runFor(5000);
    expect(trio.log).toContain('n1: n2 up');
    expect(trio.send('n1', 'n2', 'z')).toBe(true);
  });

  it('subjects discovery to latency and partitions, deterministically', async () => {
    const run = async (seed: number): Promise<string[]> => {
      const trio = await Trio.up(seed, { delayMinMs: 10, delayMaxMs: 100 });
      const results: string[] = [];
      const ask = async (to: string): Promise<void> => {
        const fromMs = trio.scheduler.nowMs;
        const found = trio.nodes.get('n1')!.discover(to);
        void found.then((who) => results.push(`${who?.node ?? 'nobody'} ${trio.scheduler.nowMs - fromMs}`));
        await trio.scheduler.runFor(4_000);
      };
      await ask('n2');
      await ask('never opened');
      // Block the request, then the response.
      for (const [a, b] of [
        ['n1', 'n2'],
        ['n2', 'n1'],
      ] as const) {
        trio.network.partition(a, b, true);
        await ask('n2');
        trio.network.heal();
      }
      trio.network.crash('n2', 'host');
      await ask('n2');
      return results;
    };
    const results = await run(10);
    expect(results.map((line) => line.split(' ')[0])).toEqual(['n2', 'nobody', 'nobody', 'nobody', 'nobody']);
    expect(Number(results[0]!.split(' ')[1])).toBeGreaterThan(10);
    expect(results.slice(2)).toEqual(['nobody 3000', 'nobody 3000', 'nobody 3000']);
    expect(await run(10)).toEqual(results);
    expect(await run(11)).not.toEqual(results);
  });

  it('does not deliver a discovery result to a dead process', async () => {
    const trio = await Trio.up(11);
    let results = 0;
    void trio.nodes
      .get('n1')!
      .discover('n2')
      .then(() => results++);
    trio.network.crash('n1');
    await trio.scheduler.runFor(5_000);
    expect(results).toBe(0);
  });

  it('severs a connection with its in-flight frames, and reconnects after the delay', async () => {
    const trio = await Trio.up(9);
    trio.send('n1', 'n2', 'lost');
    trio.send('n2', 'n1', 'other way');
    trio.network.sever('n1', 'n2', 500);
    expect(trio.log).toEqual(['n1: n2 lost']);
    expect(trio.send('n1', 'n2', 'no way')).toBe(false);
    await trio.scheduler.runFor(490);
    expect(trio.log).toEqual(['n1: n2 lost', 'n2>n1/0/other way']);
    await trio.scheduler.runFor(100);
    expect(trio.log.at(-1)).toBe('n1: n2 up');
    expect(await trio.reach()).toContain('n1>n2');
  });

  it('reports `lost` and `gone` right after a crash, and `up` after the restart', async () => {
    const trio = await Trio.up(7);
    trio.network.crash('n2');
    await trio.scheduler.runFor(10);
    expect(trio.log.sort()).toEqual(['n1: n2 gone', 'n1: n2 lost', 'n3: n2 gone', 'n3: n2 lost']);
    trio.log.length = 0;
    trio.open('n2');
    await trio.scheduler.runFor(2000);
    expect(trio.log.sort()).toEqual(['n1: n2 up', 'n2: n1 up', 'n2: n3 up', 'n3: n2 up']);
  });

  it('reports a dead host only after a timeout', async () => {
    const trio = await Trio.up(8);
    trio.network.crash('n2', 'host');
    for (let i = 0; i < 50; i++) {
      trio.send('n1', 'n2', 'heartbeat');
      await trio.scheduler.runFor(100);
    }
    expect(trio.log).toEqual([]);
    await trio.scheduler.runFor(20_000);
    expect(trio.log).toEqual(['n1: n2 lost']);
    trio.network.restart('n2');
    await trio.scheduler.runFor(5000);
    expect(trio.log.sort()).toEqual(['n1: n2 gone', 'n1: n2 lost']);
  });

  it('resets one connection and reconnects immediately', async () => {
    const trio = await Trio.up(12);
    await trio.scheduler.runFor(2_000);
    trio.network.resetConnection('n1', 'n2');
    await trio.scheduler.runFor(100);
    expect(trio.log).toEqual(['n1: n2 lost', 'n1: n2 up']);
  });

  it('applies `tear` to eligible RPC frames only', async () => {
    const tear = (frame: Uint8Array): Uint8Array | null => (frame.length > 1 ? frame.subarray(1) : null);
    const trio = await Trio.up(13, { torn: 1, tear });
    for (const [text, channel] of [
      ['whole', Channel.Raft],
      ['torn', Channel.Rpc],
      ['1', Channel.Rpc],
    ] as const) {
      trio.send('n1', 'n2', text, channel);
      await trio.scheduler.runFor(100);
    }
    expect(trio.log.map((line) => line.split('/')[2])).toEqual(['whole', 'orn', '1']);
  });

  it('holds what is sent to a paused process until it resumes', async () => {
    const trio = await Trio.up(9);
    trio.clocks.get('n2')!.pause();
    trio.send('n1', 'n2', 'a');
    await trio.scheduler.runFor(3000);
    trio.send('n1', 'n2', 'b');
    await trio.scheduler.runFor(3000);
    expect(trio.log).toEqual([]);
    trio.clocks.get('n2')!.resume();
    await trio.scheduler.runFor(100);
    expect(trio.log).toEqual(['n1>n2/0/a', 'n1>n2/0/b']);
  });

  it('does not deliver old frames to a restarted process', async () => {
    const trio = await Trio.up(10, { delayMinMs: 50, delayMaxMs: 60 });
    trio.send('n1', 'n2', 'for the old one');
    trio.network.crash('n2');
    trio.open('n2');
    await trio.scheduler.runFor(3000);
    expect(trio.log.filter((line) => line.includes('/'))).toEqual([]);
  });
});
