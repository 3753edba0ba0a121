/** Finds the controller's nodes: from the local replica if it is current, otherwise from the address book. */
import type { NodeId, ReplicaHost, ReplicaId } from '../../../raft/index.ts';
import { CONTROLLER_GROUP } from '../../../shardctrl/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import type { AddressBook } from './address-book.ts';

export function findControllerNodes(
  host: ReplicaHost,
  maps: ShardMapCache,
  addressBook: AddressBook,
): readonly NodeId[] {
  const replica = host.get(CONTROLLER_GROUP);
  const voters = replica?.failure === null && isCurrent(replica.id, maps, addressBook) ? replica.conf.voters : [];
  // A replica that is waiting for its first snapshot has no voters yet.
  return voters.length === 0 ? addressBook.controllers() : voters.map((member) => member.node);
}

/** False if the controller's membership may have changed without this replica. */
function isCurrent(id: ReplicaId, { map }: ShardMapCache, addressBook: AddressBook): boolean {
  if (addressBook.isMapStale) return false;
  return map === null || [...map.controller.members, ...map.controller.joining].some(({ replica }) => replica === id);
}
