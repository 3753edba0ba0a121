/**
 * The other end of forwarding: carries out, on this node's replica, what another node's router passes on. It never passes
 * on further: it answers with what it knows of the leader, and the asker decides.
 */

import type { Replica, ReplicaHost } from '../../raft/index.js';
import { slotOfKey } from '../../shardctrl/index.js';
import type { DiskSpaceGuard } from '../cluster/disk-space-guard.js';
import type { ProposalClock } from '../cluster/proposal-clock.js';
import type { RequestCounter } from '../load/load-meter.js';
import { refusalOf } from '../replica/slot-rejection.js';
import { kvMachineOf, readStateSync } from '../replica/state-access.js';
import { MAX_REQUEST_AGE_MS } from '../rpc/deadline.js';
import type { Reply, Rpc } from '../rpc/rpc.js';
import { Method } from '../rpc/typed-rpc.js';
import { addsData, encodeLookup, encodeResult, type KvResult, stampCommand, writeTarget } from '../store/index.js';
import {
  decodeGetRequest,
  decodeWriteRequest,
  encodeRefusal,
  encodeResultReply,
  type GetForward,
  REFUSALS,
  type Refusal,
  UNKNOWN_REPLY,
} from './forward-codec.js';

export interface ForwardServiceOptions {
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  /** Told of what replicas here carry out. */
  readonly load: RequestCounter;
  readonly stampOf: (shard: number) => ProposalClock;
  readonly room: Pick<DiskSpaceGuard, 'acceptsWrites'>;
}

export class ForwardService {
  readonly #options: ForwardServiceOptions;
  /** How many requests other nodes have passed on. */
  received = 0;

  constructor(options: ForwardServiceOptions) {
    this.#options = options;
    options.rpc.handle(Method.Write, (_from, body, reply) => this.#write(body, reply));
    options.rpc.handle(Method.Get, (_from, body, reply) => this.#get(body, reply));
  }

  #write(body: Buffer, reply: Reply): void {
    const request = decodeWriteRequest(body);
    if (request === null) return;
    this.received++;
    const { host } = this.#options;
    // Where all nodes stood still this one leads as before, but results that repetitions need are forgotten with the next stamp.
    if (host.maxMessageAgeMs() > MAX_REQUEST_AGE_MS) return reply(encodeRefusal('not_leader', null));
    const replica = host.get(request.shard);
    if (replica === undefined || replica.damage !== null) return reply(encodeRefusal('not_here', null));
    if (!replica.isLeader) return reply(encodeRefusal('not_leader', replica.leaderNode));
    const machine = kvMachineOf(replica);
    const moved = replica.isReadyLeader ? refusalOf(machine, request.slot) : null;
    if (moved !== null) return reply(encodeResultReply(machine.clockMs, encodeResult(moved)));
    if (addsData(request.command) && !this.#options.room.acceptsWrites(request.shard)) {
      return reply(encodeRefusal('disk_full', null));
    }
    // The frame's buffer is shared with other frames; an entry lives on in the log.
    const command = Buffer.from(request.command);
    const stamps = this.#options.stampOf(request.shard);
    if (stamps.mustDefer(command, machine.clockMs)) return reply(encodeRefusal('clock_unsure', null));
    stampCommand(command, stamps.next(machine.clockMs));
    const { slot } = request;
    replica.propose(command, {
      applied: (result) => {
        const answer = result as KvResult;
        if (answer.kind !== 'not_serving') this.#countWrite(slot, command);
        reply(encodeResultReply(machine.clockMs, encodeResult(answer)));
      },
      rejected: (reason) => reply(encodeRefusal(toRefusal(reason), replica.leaderNode)),
      unknown: () => reply(UNKNOWN_REPLY),
    });
  }

  #get(body: Buffer, reply: Reply): void {
    const request = decodeGetRequest(body);
    if (request === null) return;
    this.received++;
    const replica = this.#options.host.get(request.shard);
    if (replica === undefined || replica.damage !== null) return reply(encodeRefusal('not_here', null));
    const { maxStaleness_ms: maxStalenessMs } = request;
    if (maxStalenessMs !== null) {
      if (replica.stalenessMs() <= maxStalenessMs) {
        const found = readStateSync(replica, () => this.#lookUp(replica, request));
        return reply(found ?? encodeRefusal('not_here', null));
      }
      // A leader that no quorum has confirmed so lately asks it.
      if (!replica.isLeader) return reply(encodeRefusal('too_old', replica.leaderNode));
    }
    if (replica.leaderNode === null) return reply(encodeRefusal('not_leader', null));
    replica.read({
      ready: () => reply(this.#lookUp(replica, request)),
      rejected: () => reply(encodeRefusal('not_leader', null)),
    });
  }

  #lookUp(replica: Replica, { key }: GetForward): Buffer {
    const { load } = this.#options;
    const machine = kvMachineOf(replica);
    const result = machine.lookup(key);
    if (result.kind !== 'not_serving' && load.countRead(slotOfKey(key))) load.sampleKey(key);
    return encodeResultReply(machine.clockMs, encodeLookup(result));
  }

  #countWrite(slot: number, command: Buffer): void {
    const { load } = this.#options;
    if (!load.countWrite(slot)) return;
    const target = writeTarget(command);
    if (target !== null) load.sampleKey(target.key);
  }
}

const toRefusal = (reason: string): Refusal => REFUSALS.find((known) => known === reason) ?? 'not_leader';
