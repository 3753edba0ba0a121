/**
 * Links built from one network namespace per host, veth pairs and a bridge, all inside the run's private namespace
 * (`testbed/isolation.ts`).
 *
 * A cut points the sender's ARP entry at an unused MAC address. That silently drops packets, even on established
 * connections, without a firewall. Delay and loss need netem.
 */
import { mkdirSync } from 'node:fs';
import { command, succeeds } from '../support/commands.ts';
import type { NodeAddresses, NodeLaunch } from '../testbed/process-cluster.ts';
import {
  type Direction,
  directionName,
  directionOf,
  HEALTHY,
  type LinkConditions,
  type Links,
  touches,
} from './links.ts';

const BRIDGE = 'chaos0';
/** Reserved for testing by RFC 2544. */
const NETWORK = '198.18.0';
const HUB = 254;
const HTTP_PORT = 7001;
const PEER_PORT = 7101;
const REDIS_PORT = 7201;
const BLACKHOLE_MAC = '02:00:00:00:ff:ff';

const namespaceOf = (number: number): string => `place${number}`;
const macOf = (number: number): string => `02:00:00:00:00:${number.toString(16).padStart(2, '0')}`;
const ipOf = (number: number): string => `${NETWORK}.${number}`;

/** Probes for netem on the private namespace's loopback device. */
export function hasNetem(): boolean {
  if (!succeeds('tc', 'qdisc', 'add', 'dev', 'lo', 'root', 'netem', 'delay', '1ms')) return false;
  command('tc', 'qdisc', 'del', 'dev', 'lo', 'root');
  return true;
}

export class NamespaceLinks implements Links {
  readonly kind = 'namespaces';
  readonly shapes: boolean;
  /** Host numbers, starting at 1. */
  readonly #all: readonly number[];
  /** Host number by node ID. */
  readonly #numbers = new Map<string, number>();
  readonly #conditions = new Map<string, LinkConditions>();

  private constructor(count: number, shapes: boolean) {
    this.#all = Array.from({ length: count }, (_, i) => i + 1);
    this.shapes = shapes;
  }

  /** To be called within the private namespace only. */
  static open(hosts: number): NamespaceLinks {
    const links = new NamespaceLinks(hosts, hasNetem());
    // Named namespaces are files; a private tmpfs needs no cleanup.
    mkdirSync('/run/netns', { recursive: true });
    command('mount', '-t', 'tmpfs', 'quorate-chaos', '/run/netns');
    command('ip', 'link', 'add', BRIDGE, 'type', 'bridge');
    command('ip', 'addr', 'add', `${ipOf(HUB)}/24`, 'dev', BRIDGE);
    command('ip', 'link', 'set', BRIDGE, 'address', macOf(HUB), 'up');
    for (const number of links.#all) links.#addHost(number);
    return links;
  }

  #addHost(number: number): void {
    const outside = `v${number}`;
    const namespace = namespaceOf(number);
    command('ip', 'netns', 'add', namespace);
    command('ip', 'link', 'add', outside, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', namespace);
    command('ip', 'link', 'set', outside, 'master', BRIDGE, 'up');
    command('ip', '-n', namespace, 'link', 'set', 'lo', 'up');
    command('ip', '-n', namespace, 'link', 'set', 'eth0', 'address', macOf(number), 'up');
    command('ip', '-n', namespace, 'addr', 'add', `${ipOf(number)}/24`, 'dev', 'eth0');
    for (const other of this.#all) if (other !== number) setArpEntry(number, other, false);
  }

  #setArpEntry({ from, to }: Direction, cut: boolean): void {
    setArpEntry(this.#number(from), this.#number(to), cut);
  }

  #number(id: string): number {
    const number = this.#numbers.get(id);
    if (number === undefined) throw new Error(`invariant: no node ${id} in this network`);
    return number;
  }

  hosts(): NodeAddresses[] {
    return this.#all.map((number) => ({
      http: `${ipOf(number)}:${HTTP_PORT}`,
      peer: `${ipOf(number)}:${PEER_PORT}`,
      redis: `${ipOf(number)}:${REDIS_PORT}`,
    }));
  }

  attach(id: string, host: number): void {
    this.#numbers.set(id, this.#all[host]!);
  }

  detach(id: string): void {
    this.#clear((direction) => touches(id, direction));
    this.#numbers.delete(id);
  }

  launch(id: string): NodeLaunch {
    return { prefix: ['nsenter', `--net=/run/netns/${namespaceOf(this.#number(id))}`] };
  }

  async set(directions: readonly Direction[], conditions: Partial<LinkConditions>): Promise<void> {
    for (const direction of directions) {
      const name = directionName(direction);
      const before = this.#conditions.get(name) ?? HEALTHY;
      const now = { ...before, ...conditions };
      this.#conditions.set(name, now);
      if (now.cut !== before.cut) this.#setArpEntry(direction, now.cut);
    }
    if (this.shapes) for (const id of new Set(directions.map(({ from }) => from))) this.#shape(id);
  }

  /** netem applies to all of a node's outgoing traffic, so use its worst direction. */
  #shape(id: string): void {
    const all = [...this.#conditions].filter(([name]) => name.startsWith(`${id}→`)).map(([, conditions]) => conditions);
    const max = (of: (conditions: LinkConditions) => number): number => Math.max(0, ...all.map(of));
    const [delayMs, jitterMs, loss] = [max((w) => w.delayMs), max((w) => w.jitterMs), max((w) => w.loss)];
    const netem = ['netem', 'delay', `${delayMs}ms`, `${jitterMs}ms`, 'loss', `${loss * 100}%`];
    const namespace = namespaceOf(this.#number(id));
    command('ip', 'netns', 'exec', namespace, 'tc', 'qdisc', 'replace', 'dev', 'eth0', 'root', ...netem);
  }

  async heal(): Promise<void> {
    this.#clear(() => true);
  }

  #clear(which: (direction: Direction) => boolean): void {
    const shaped = new Set<string>();
    for (const [name, { cut }] of [...this.#conditions]) {
      const direction = directionOf(name);
      if (!which(direction)) continue;
      if (cut) this.#setArpEntry(direction, false);
      this.#conditions.delete(name);
      shaped.add(direction.from);
    }
    if (this.shapes) for (const id of shaped) this.#shape(id);
  }

  /** Best effort: the kernel also cleans up when the last process exits. */
  async close(): Promise<void> {
    for (const number of this.#all) succeeds('ip', 'netns', 'del', namespaceOf(number));
    succeeds('ip', 'link', 'del', BRIDGE);
    succeeds('umount', '/run/netns');
  }
}

function setArpEntry(from: number, to: number, cut: boolean): void {
  const entry = ['lladdr', cut ? BLACKHOLE_MAC : macOf(to), 'dev', 'eth0', 'nud', 'permanent'];
  command('ip', '-n', namespaceOf(from), 'neigh', 'replace', ipOf(to), ...entry);
}
