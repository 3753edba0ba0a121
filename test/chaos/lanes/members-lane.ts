/**
 * The `members` nemesis. Repeatedly joins a node on the vacant host, waits until it has replicas, then drains and
 * deletes another. In between it transfers leaders and changes shard members.
 *
 * There is no deadline under faults; pending operations must finish in the recovery phase.
 */
import type { ClusterView } from '../../../src/kv/client/index.js';
import type { SimRandom } from '../../support/random.js';
import type { FaultSpan, Journal } from '../journal.js';
import { pause } from '../pause.js';
import type { LocalSite } from '../site/local-site.js';
import type { ClusterWatch } from '../watch/cluster-watch.js';
import type { Finding } from '../workloads/workload.js';
import { askAnyone, type DeedPorts, endingOf } from './deed.js';
import { HandChanges } from './hand-changes.js';
import { transferLeader } from './leader-transfer.js';
import { belongs, type Known, nextStep, type Step } from './roster.js';
import type { RosterFlaws } from './roster-check.js';
import { flawsByAll } from './roster-poll.js';

const POLL_MS = 250;
/** Delay between steps. */
const PAUSE_MS = { least: 500, most: 2_000 } as const;
/** Delay after a join. The extra node gives `wipe` and `corrupt` a chance to run. */
const FULL_MS = { least: 2_000, most: 6_000 } as const;
/** How long a removed node keeps running, to check that it no longer serves. */
const GHOST_MS_MAX = 2_000;
const DEED_MS = { least: 1_500, most: 5_000 } as const;
const TRANSFERS_OF_DEEDS = 0.55;
/** Chance per poll of adding the joining node through the admin API instead of waiting for discovery. */
const FETCHES_OF_POLLS = 0.15;

export interface MembersLaneOptions {
  readonly site: LocalSite;
  readonly watch: ClusterWatch;
  readonly journal: Journal;
  readonly random: SimRandom;
  readonly signal: AbortSignal;
  readonly replicas: number;
}

interface Arrival {
  readonly id: string;
  readonly peer: string;
  readonly span: FaultSpan;
}

interface Departure {
  readonly id: string;
  readonly span: FaultSpan;
  /** The drain request was acknowledged. */
  asked: boolean;
}

export class MembersLane {
  readonly findings: Finding[] = [];
  readonly #options: MembersLaneOptions;
  readonly #ports: DeedPorts;
  readonly #changes: HandChanges;
  readonly #gone = new Set<string>();
  #arrival: Arrival | null = null;
  #departure: Departure | null = null;
  #nextDeedMs: number;
  #rounds = 0;

  constructor(options: MembersLaneOptions) {
    const { site, watch, journal, random } = options;
    this.#options = options;
    this.#ports = {
      endpoints: () => {
        const running = site.cluster.running.map(({ http }) => http);
        return running.length > 0 ? running : site.cluster.endpoints;
      },
      watch,
      journal,
      strange: (message) => this.findings.push({ workload: 'members', message }),
    };
    this.#changes = new HandChanges(this.#ports);
    this.#nextDeedMs = journal.now() + random.between(DEED_MS.least, DEED_MS.most);
  }

  /** Runs until aborted. A join or drain may still be pending on return. */
  async run(): Promise<void> {
    const { journal, signal } = this.#options;
    while (!signal.aborted) {
      const random = this.#nextRandom();
      const waitMs = await this.#advance(random, true);
      if (!signal.aborted && journal.now() >= this.#nextDeedMs) await this.#deed(random);
      await pause(waitMs, signal);
    }
  }

  /** Completes pending operations and records a stall for each that exceeds the limit. */
  async finish(limitMs: number): Promise<void> {
    const { journal } = this.#options;
    const endMs = journal.now() + limitMs;
    while (journal.now() < endMs && this.#unfinished().length > 0) {
      await this.#advance(this.#nextRandom(), false);
      await pause(POLL_MS);
    }
    for (const what of this.#unfinished()) journal.stall(`${what} within ${limitMs / 1000} s of calm`);
  }

  #unfinished(): string[] {
    const { view } = this.#options.watch;
    const departs = this.#departure?.id;
    return [
      ...(this.#arrival === null ? [] : [`${this.#arrival.id} did not become a member with its share of replicas`]),
      ...(departs === undefined ? [] : [`${departs} did not leave (${hostedBy(view, departs)})`]),
      ...this.#changes.open.map((what) => `the change of members of ${what} did not end`),
    ];
  }

  /** A stream per round keeps its choices independent of earlier rounds. */
  #nextRandom(): SimRandom {
    return this.#options.random.fork(`members-${++this.#rounds}`);
  }

  /** Performs the next step and returns the delay in ms before the following one. */
  async #advance(random: SimRandom, begins: boolean): Promise<number> {
    await this.#changes.follow(random.fork('follow'));
    const step = nextStep(this.#known(), begins);
    await this.#carryOut(step, random.fork('step'));
    if (step.kind === 'wait') return POLL_MS;
    const { least, most } = step.kind === 'arrived' ? FULL_MS : PAUSE_MS;
    return random.between(least, most);
  }

  #known(): Known {
    const { site, watch } = this.#options;
    return {
      view: watch.view,
      seated: site.ids,
      vacant: site.seats.vacant !== null,
      spent: site.spent,
      arriving: this.#arrival?.id ?? null,
      leaving: this.#departure,
    };
  }

  async #carryOut(step: Step, random: SimRandom): Promise<void> {
    switch (step.kind) {
      case 'wait':
        if (this.#arrival !== null && random.chance(FETCHES_OF_POLLS)) await this.#fetch(this.#arrival, random);
        return;
      case 'seat':
        return this.#seat();
      case 'arrived':
        return this.#welcome();
      case 'choose':
        return this.#choose(random.pick(step.candidates));
      case 'drain':
        return this.#drain(step.id, random);
      case 'vacate':
        return this.#vacate(step.id, random);
    }
  }

  async #seat(): Promise<void> {
    const { site, journal } = this.#options;
    const { id, peer } = await site.seat();
    this.#arrival = { id, peer, span: journal.begin('members:join', `${id} joins`, 'members') };
  }

  async #fetch({ id, peer }: Arrival, random: SimRandom): Promise<void> {
    const { watch, journal } = this.#options;
    if (belongs(watch.view, id)) return;
    const call = { method: 'POST', path: '/v1/admin/nodes', body: { peer } } as const;
    const outcome = await askAnyone<{ id: string }>(this.#ports, random, call);
    if (outcome.kind !== 'ok') journal.remark(`adding ${id} through the API failed: ${outcome.why}`);
    else if (outcome.value.id === id) journal.remark(`${id} added through the API`);
    else this.#ports.strange(`adding the address of ${id} returned node ${outcome.value.id}`);
  }

  #welcome(): void {
    if (this.#arrival === null) return;
    const { watch, journal } = this.#options;
    journal.end(this.#arrival.span, `a member (${hostedBy(watch.view, this.#arrival.id)})`);
    this.#arrival = null;
  }

  /** The choice is final, since a drain request that fails may still take effect. */
  #choose(id: string): void {
    const { site, journal } = this.#options;
    site.leaves(id);
    this.#departure = { id, span: journal.begin('members:drain', `${id} drained`, 'members'), asked: false };
  }

  async #drain(id: string, random: SimRandom): Promise<void> {
    const { site, journal } = this.#options;
    const call = { method: 'DELETE', path: `/v1/admin/nodes/${id}` } as const;
    const outcome = await askAnyone<{ state: string }>(this.#ports, random, call);
    if (outcome.kind === 'ok') {
      if (outcome.value.state !== 'draining')
        this.#ports.strange(`drain of ${id} returned state ${outcome.value.state}`);
      this.#departure!.asked = true;
      return;
    }
    // Already removed: an earlier response was lost.
    if (outcome.kind === 'refused' && outcome.code === 'not_found') this.#departure!.asked = true;
    if (outcome.kind === 'refused' && outcome.code === 'plan_impossible')
      await this.#changes.makeRoom(random, id, site.ids.length - 1);
    journal.remark(`drain of ${id} not begun: ${endingOf(outcome)}`);
  }

  async #vacate(id: string, random: SimRandom): Promise<void> {
    const { site, journal } = this.#options;
    await pause(random.between(0, GHOST_MS_MAX));
    await site.vacate(id);
    journal.end(this.#departure!.span, 'has left');
    this.#gone.add(id);
    this.#departure = null;
  }

  async #deed(random: SimRandom): Promise<void> {
    const { site, journal, replicas } = this.#options;
    if (random.chance(TRANSFERS_OF_DEEDS)) await transferLeader(this.#ports, random.fork('transfer'));
    else {
      const stays = (id: string): boolean => id !== this.#departure?.id && !site.spent.has(id);
      const able = (this.#options.watch.view?.nodes ?? []).map(({ id }) => id).filter(stays);
      const bounds = { able, replicas, first: this.#arrival?.id ?? null };
      await this.#changes.begin(random.fork('change'), bounds);
    }
    this.#nextDeedMs = journal.now() + random.between(DEED_MS.least, DEED_MS.most);
  }

  /** Waits for all healthy nodes to report the expected membership, then records remaining problems. */
  async check(limitMs: number): Promise<void> {
    const { journal } = this.#options;
    const endMs = journal.now() + limitMs;
    let flaws = await this.#flaws();
    while (flaws.lacks.length + flaws.ghosts.length > 0 && journal.now() < endMs) {
      await pause(POLL_MS);
      flaws = await this.#flaws();
    }
    for (const ghost of flaws.ghosts) this.#ports.strange(ghost);
    for (const lack of flaws.lacks) journal.stall(`${lack} after waiting ${limitMs / 1000} s`);
    for (const excuse of flaws.excused) journal.note(excuse);
  }

  #flaws(): Promise<RosterFlaws> {
    const { site, replicas } = this.#options;
    const asked = site.cluster.nodes.filter(({ id }) => !site.spent.has(id) && id !== this.#arrival?.id);
    return flawsByAll(asked, { replicas, gone: this.#gone, spent: site.spent });
  }
}

/** `hosts s1, s2, controller`. */
function hostedBy(view: ClusterView | null, id: string): string {
  const shards = (view?.shards ?? []).filter(({ members }) => members.some(({ node }) => node === id));
  const controller = view?.controller.members.includes(id) === true ? ['controller'] : [];
  const groups = [...shards.map((shard) => shard.id), ...controller];
  return groups.length === 0 ? 'hosts nothing' : `hosts ${groups.join(', ')}`;
}
