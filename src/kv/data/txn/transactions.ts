/**
 * Assembles a node's roles in transactions that write. docs/design/transactions.md describes the protocol.
 *
 * A transaction names all of its keys and ranges in advance. Its *anchor* is its smallest key, or the counter of a log
 * that it appends to. The shard that serves the anchor is its *home*, and any other shard with one of its keys
 * is a *participant*. The comparisons and operations on the keys of one shard are that shard's *part*. The home's
 * leader coordinates the commit. Calls go in one direction:
 *
 *     LocalExecutor ──► Coordinator ──┬──► Participant ──► Proposer                        on the home
 *                                     └──► RemoteShards ──► Participant ──► Proposer       on another shard's leader
 *
 * The only call in the other direction is `BeforePart`, a hook that `Participant` runs before it evaluates a part.
 * Separately, `RecoveryTask` completes the transactions whose coordinator has failed.
 */
import type { Components } from '../../cluster/components.ts';
import { Coordinator } from './coordinator.ts';
import { Finisher } from './finisher.ts';
import { BusyKeys, SlowShards } from './obstacles.ts';
import { Participant, type ParticipantOptions } from './participant.ts';
import { RecoveryTask } from './recovery-task.ts';
import { RemoteShards, serveTxnCommands } from './txn-rpc.ts';

type Options = ParticipantOptions & Components<'rpc' | 'maps' | 'shardClient' | 'outages' | 'busyMs' | 'failed'>;

export class Transactions {
  readonly coordinator: Coordinator;
  readonly recovery: RecoveryTask;

  constructor(options: Options) {
    const [participant, remote] = [new Participant(options), new RemoteShards(options)];
    const obstacles = { busyKeys: new BusyKeys(options.clock), slowShards: new SlowShards(options.clock) };
    const services = { ...options, ...obstacles, participant, remote, finisher: new Finisher({ ...options, remote }) };
    this.coordinator = new Coordinator(services);
    this.recovery = new RecoveryTask(services, this.coordinator);
    serveTxnCommands({ ...services, coordinator: this.coordinator });
  }
}
