/** The contract suite for every `Transport` implementation, on a network without injected faults. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import {
  Channel,
  type DiscoveredNode,
  type PeerAddress,
  type PeerEvent,
  type Transport,
} from '../../src/raft/index.ts';
import type { Admission, Identity } from '../../src/raft/transport/index.ts';
import { MalformedFrame } from '../../src/raft/transport/malformed-frame.ts';

export interface TransportIdentity {
  readonly self: string;
  readonly incarnation: string;
  readonly clusterId: () => string | null;
  readonly admit?: (peer: Identity) => Admission;
}

export interface TransportWorld {
  open(identity: TransportIdentity): Promise<Transport>;
  /** The address of a node that is or was open. */
  address(node: string): string;
  /** Advances time until the condition holds. Rejects on timeout. */
  until(condition: () => boolean): Promise<void>;
  close(): Promise<void>;
}

/** A transport with a record of its frames and events. */
class Node {
  readonly transport: Transport;
  readonly frames: string[] = [];
  readonly events: string[] = [];
  readonly reasons: string[] = [];

  constructor(transport: Transport) {
    this.transport = transport;
    for (const channel of Object.values(Channel)) {
      transport.onFrame(channel, (from, frame) => this.frames.push(`${from}/${channel}/${frame.toString()}`));
    }
    transport.onPeer((peer, event) => {
      this.events.push(`${peer} ${event.kind}`);
      if (event.kind === 'rejected') this.reasons.push(event.reason);
    });
  }

  send(to: string, text: string, channel: Channel = Channel.Raft): boolean {
    return this.transport.send(to, channel, Buffer.from(text));
  }

  count(event: string): number {
    return this.events.filter((one) => one === event).length;
  }
}

export function transportContract(name: string, createWorld: () => Promise<TransportWorld>): void {
  describe(`Transport contract: ${name}`, () => {
    let world: TransportWorld;

    beforeEach(async () => {
      world = await createWorld();
    });
    afterEach(() => world.close());

    const open = async (self: string, over: Partial<TransportIdentity> = {}): Promise<Node> =>
      new Node(await world.open({ self, incarnation: `${self}-first`, clusterId: () => 'c1', ...over }));

    const peers = (...nodes: (string | [string, string | null])[]): Map<string, PeerAddress> =>
      new Map(
        nodes.map((entry) => {
          const [node, incarnation] = typeof entry === 'string' ? [entry, null] : entry;
          return [node, { address: world.address(node), incarnation }];
        }),
      );

    const pair = async (): Promise<[Node, Node]> => {
      const a = await open('n1');
      const b = await open('n2');
      a.transport.setPeers(peers('n1', 'n2'));
      b.transport.setPeers(peers('n1', 'n2'));
      await world.until(() => a.count('n2 up') === 1 && b.count('n1 up') === 1);
      return [a, b];
    };

    const discover = async (from: Node, address: string): Promise<DiscoveredNode | null> => {
      const results: (DiscoveredNode | null)[] = [];
      void from.transport.discover(address).then((found) => results.push(found));
      await world.until(() => results.length === 1);
      return results[0]!;
    };

    it('delivers the frames of a channel in order, with their sender', async () => {
      const [a, b] = await pair();
      const sent = Array.from({ length: 200 }, (_, i) => `f${i}`);
      for (const text of sent) expect(a.send('n2', text)).toBe(true);
      await world.until(() => b.frames.length === sent.length);
      expect(b.frames).toEqual(sent.map((text) => `n1/${Channel.Raft}/${text}`));
    });

    it('keeps the channels apart and delivers in both directions', async () => {
      const [a, b] = await pair();
      for (const channel of Object.values(Channel)) a.send('n2', 'there', channel);
      b.send('n1', 'back', Channel.Rpc);
      await world.until(() => b.frames.length === 3 && a.frames.length === 1);
      expect([...b.frames].sort()).toEqual(['n1/0/there', 'n1/1/there', 'n1/2/there']);
      expect(a.frames).toEqual(['n2/1/back']);
    });

    it('delivers frames of any size', async () => {
      const [a, b] = await pair();
      const sizes = [0, 1, 65_523, 65_524, 65_525, 200_000, 3_000_000];
      const texts = sizes.map((size, i) => String.fromCharCode(97 + i).repeat(size));
      for (const text of texts) expect(a.send('n2', text)).toBe(true);
      await world.until(() => b.frames.length === texts.length);
      b.frames.forEach((frame, i) => {
        expect(frame === `n1/0/${texts[i]}`, `frame of ${sizes[i]} bytes`).toBe(true);
      });
    });

    it('reports the incarnation with `up`', async () => {
      const a = await open('n1');
      await open('n2', { incarnation: 'second-disk' });
      const seen: PeerEvent[] = [];
      a.transport.onPeer((_peer, event) => seen.push(event));
      a.transport.setPeers(peers('n2'));
      await world.until(() => seen.length > 0);
      expect(seen).toEqual([{ kind: 'up', incarnation: 'second-disk' }]);
    });

    it('drops frames for an unknown or disconnected peer', async () => {
      const a = await open('n1');
      await open('n2');
      expect(a.send('n2', 'x')).toBe(false);
      a.transport.setPeers(peers('n2'));
      expect(a.send('n2', 'x')).toBe(false);
      expect(a.send('n9', 'x')).toBe(false);
      expect(a.send('n1', 'x')).toBe(false);
    });

    it('receives from an unknown peer but cannot send to it', async () => {
      const a = await open('n1');
      const b = await open('n2');
      a.transport.setPeers(peers('n2'));
      await world.until(() => a.count('n2 up') === 1);
      a.send('n2', 'hello');
      await world.until(() => b.frames.length === 1);
      expect(b.send('n1', 'x')).toBe(false);
    });

    it('reports `lost`, `gone` and `up` across a peer restart', async () => {
      const [a, b] = await pair();
      await b.transport.close();
      await world.until(() => a.count('n2 gone') === 1);
      expect(a.events).toEqual(['n2 up', 'n2 lost', 'n2 gone']);
      expect(a.send('n2', 'x')).toBe(false);
      const again = await open('n2');
      await world.until(() => a.count('n2 up') === 2);
      expect(a.events).toEqual(['n2 up', 'n2 lost', 'n2 gone', 'n2 up']);
      expect(a.send('n2', 'again')).toBe(true);
      await world.until(() => again.frames.length === 1);
    });

    it('reports `gone` only once', async () => {
      const b = await open('n2');
      await b.transport.close();
      const a = await open('n1');
      const c = await open('n3');
      a.transport.setPeers(peers('n2', 'n3'));
      c.transport.setPeers(peers('n2', 'n1'));
      await world.until(() => a.count('n2 gone') === 1 && c.count('n2 gone') === 1 && a.count('n3 up') === 1);
      for (let i = 0; i < 5; i++) {
        // Let time pass while n2 stays down.
        a.send('n3', `${i}`);
        await world.until(() => c.frames.length === i + 1);
      }
      expect(a.count('n2 gone')).toBe(1);
    });

    it('disconnects a removed peer and reports it on both sides', async () => {
      const [a, b] = await pair();
      a.transport.setPeers(peers('n1'));
      expect(a.send('n2', 'x')).toBe(false);
      expect(a.count('n2 lost')).toBe(1);
      await world.until(() => b.count('n1 lost') >= 1);
    });

    it('rejects a peer from another cluster in both directions', async () => {
      const a = await open('n1', { clusterId: () => 'c1' });
      const b = await open('n2', { clusterId: () => 'c2' });
      a.transport.setPeers(peers('n2'));
      b.transport.setPeers(peers('n1'));
      await world.until(() => a.reasons.length === 1 && b.reasons.length === 1);
      expect(a.reasons[0]).toBe('wrong_cluster: n1 belongs to cluster c1, n2 to c2');
      expect(b.reasons[0]).toBe('wrong_cluster: n2 belongs to cluster c2, n1 to c1');
      expect(a.send('n2', 'x')).toBe(false);
    });

    it('accepts a node without a cluster until it joins a different one', async () => {
      let joined: string | null = null;
      const a = await open('n1', { clusterId: () => 'c1' });
      const b = await open('n2', { clusterId: () => joined });
      a.transport.setPeers(peers('n2'));
      b.transport.setPeers(peers('n1'));
      await world.until(() => a.count('n2 up') === 1 && b.count('n1 up') === 1);
      a.send('n2', 'before');
      await world.until(() => b.frames.length === 1);
      joined = 'c2';
      a.send('n2', 'after');
      await world.until(() => a.reasons.length > 0);
      expect(a.reasons[0]).toMatch(/^wrong_cluster: /);
      expect(b.frames).toEqual(['n1/0/before']);
    });

    it('stays connected to a node that joins the same cluster', async () => {
      let joined: string | null = null;
      const a = await open('n1', { clusterId: () => 'c1' });
      const b = await open('n2', { clusterId: () => joined });
      a.transport.setPeers(peers('n2'));
      b.transport.setPeers(peers('n1'));
      await world.until(() => a.count('n2 up') === 1 && b.count('n1 up') === 1);
      joined = 'c1';
      a.send('n2', 'there');
      b.send('n1', 'back');
      await world.until(() => a.frames.length === 1 && b.frames.length === 1);
      expect(a.events).toEqual(['n2 up']);
      expect(b.events).toEqual(['n1 up']);
    });

    it('rejects a wrong incarnation on an outbound connection', async () => {
      const a = await open('n1');
      await open('n2', { incarnation: 'wiped' });
      a.transport.setPeers(peers(['n2', 'original']));
      await world.until(() => a.reasons.length === 1);
      expect(a.reasons[0]).toMatch(/^wrong_incarnation: n2 has incarnation wiped, n1 expects original/);
      expect(a.send('n2', 'x')).toBe(false);
    });

    it('rejects a wrong incarnation on an inbound connection', async () => {
      const a = await open('n1');
      const b = await open('n2', { incarnation: 'newcomer' });
      a.transport.setPeers(peers(['n2', 'original']));
      b.transport.setPeers(peers('n1'));
      await world.until(() => b.reasons.length === 1);
      expect(b.reasons[0]).toMatch(/^wrong_incarnation: n2 has incarnation newcomer, n1 expects original/);
      expect(b.send('n1', 'x')).toBe(false);
    });

    it('disconnects a peer when the expected incarnation changes', async () => {
      const [a, b] = await pair();
      a.transport.setPeers(peers(['n2', 'original']));
      await world.until(() => a.reasons.length === 1 && b.reasons.length === 1);
      expect(a.events).toEqual(['n2 up', 'n2 lost', 'n2 rejected']);
      expect(b.send('n1', 'x')).toBe(false);
      a.transport.setPeers(peers(['n2', 'n2-first']));
      await world.until(() => a.count('n2 up') === 2 && b.count('n1 up') === 2);
    });

    it('rejects a connection intended for another node', async () => {
      const a = await open('n1');
      await open('n2');
      a.transport.setPeers(new Map([['n3', { address: world.address('n2'), incarnation: null }]]));
      await world.until(() => a.reasons.length === 1);
      expect(a.reasons[0]).toBe('wrong_node: expected n3, reached n2');
      expect(a.events).toEqual(['n3 rejected']);
    });

    it('rejects a peer that `admit` refuses', async () => {
      const a = await open('n1', {
        admit: (peer) => (peer.node === 'n2' ? { name: 'not_admitted', detail: 'n2 was removed' } : null),
      });
      const b = await open('n2');
      b.transport.setPeers(peers('n1'));
      await world.until(() => b.reasons.length === 1);
      expect(b.reasons[0]).toBe('not_admitted: n2 was removed');
      expect(a.frames).toEqual([]);
    });

    it('closes only the connection that carried a malformed frame', async () => {
      const a = await open('n1');
      const c = await open('n3');
      const b = await world.open({ self: 'n2', incarnation: 'n2-first', clusterId: () => 'c1' });
      const good: string[] = [];
      b.onFrame(Channel.Raft, (from, frame) => {
        if (frame.toString() === 'bad') throw new MalformedFrame('no such message');
        good.push(`${from}/${frame.toString()}`);
      });
      a.transport.setPeers(peers('n2'));
      c.transport.setPeers(peers('n2'));
      await world.until(() => a.count('n2 up') === 1 && c.count('n2 up') === 1);
      a.send('n2', 'bad');
      await world.until(() => a.count('n2 up') === 2);
      c.send('n2', 'fine');
      a.send('n2', 'better');
      await world.until(() => good.length === 2);
      expect(good.sort()).toEqual(['n1/better', 'n3/fine']);
      expect(c.events).toEqual(['n2 up']);
    });

    it('bounds the send queue and accepts frames again once it drains', async () => {
      const [a, b] = await pair();
      const chunk = 'x'.repeat(1024 * 1024);
      let taken = 0;
      while (taken < 200 && a.send('n2', chunk, Channel.Snapshot)) taken++;
      expect(taken).toBeGreaterThan(0);
      expect(taken).toBeLessThan(200);
      expect(a.send('n2', 'raft is another queue', Channel.Raft)).toBe(true);
      await world.until(() => b.frames.length === taken + 1);
      expect(a.send('n2', chunk, Channel.Snapshot)).toBe(true);
      await world.until(() => b.frames.length === taken + 2);
    });

    it('stops sending and receiving on close, which is idempotent', async () => {
      const [a, b] = await pair();
      await a.transport.close();
      await a.transport.close();
      const before = a.frames.length;
      expect(a.send('n2', 'x')).toBe(false);
      b.send('n1', 'late');
      await world.until(() => b.count('n1 gone') === 1);
      expect(a.frames.length).toBe(before);
    });

    it('discovers the node at an address', async () => {
      const a = await open('n1');
      const b = await open('n2', { clusterId: () => null });
      const n1 = { node: 'n1', incarnation: 'n1-first', clusterId: 'c1' };
      const n2 = { node: 'n2', incarnation: 'n2-first', clusterId: null };
      expect(await discover(a, world.address('n2'))).toEqual(n2);
      expect(await discover(b, world.address('n1'))).toEqual(n1);
      // A shared seed list includes the node's own address.
      expect(await discover(a, world.address('n1'))).toEqual(n1);
    });

    it('discovers nothing at a closed port or an invalid address', async () => {
      const b = await open('n2');
      await b.transport.close();
      const a = await open('n1');
      expect(await discover(a, world.address('n2'))).toBeNull();
      expect(await discover(a, 'nowhere')).toBeNull();
    });

    it('creates no peers during discovery', async () => {
      const a = await open('n1', { clusterId: () => null });
      const b = await open('n2');
      expect(await discover(a, world.address('n2'))).not.toBeNull();
      expect(await discover(b, world.address('n1'))).not.toBeNull();
      expect([a.send('n2', 'x'), b.send('n1', 'x')]).toEqual([false, false]);
      expect([...a.events, ...b.events]).toEqual([]);
    });

    it('keeps existing connections during discovery', async () => {
      const [a, b] = await pair();
      a.send('n2', 'before');
      for (let i = 0; i < 3; i++) expect(await discover(a, world.address('n2'))).toMatchObject({ node: 'n2' });
      a.send('n2', 'after');
      b.send('n1', 'back');
      await world.until(() => b.frames.length === 2 && a.frames.length === 1);
      expect(b.frames).toEqual(['n1/0/before', 'n1/0/after']);
      expect([a.events, b.events]).toEqual([['n2 up'], ['n1 up']]);
    });

    it('does not discover a node of another cluster', async () => {
      const a = await open('n1', { clusterId: () => 'c1' });
      const b = await open('n2', { clusterId: () => 'c2' });
      expect(await discover(a, world.address('n2'))).toBeNull();
      expect(await discover(b, world.address('n1'))).toBeNull();
    });

    it('allows discovery by a wiped node, but not by a removed one', async () => {
      const a = await open('n1', {
        admit: (peer) => (peer.node === 'n3' ? { name: 'not_admitted', detail: 'n3 was removed' } : null),
      });
      const b = await open('n2', { incarnation: 'wiped' });
      const c = await open('n3');
      a.transport.setPeers(peers(['n2', 'original']));
      expect(await discover(b, world.address('n1'))).toMatchObject({ node: 'n1', clusterId: 'c1' });
      expect(await discover(c, world.address('n1'))).toBeNull();
    });

    it('cancels discovery on close', async () => {
      const a = await open('n1');
      await open('n2');
      const pending = a.transport.discover(world.address('n2'));
      await a.transport.close();
      expect(await pending).toBeNull();
      expect(await a.transport.discover(world.address('n2'))).toBeNull();
    });

    it('allows one handler per channel', async () => {
      const a = await open('n1');
      expect(() => a.transport.onFrame(Channel.Raft, () => {})).toThrow(/invariant/);
    });
  });
}
