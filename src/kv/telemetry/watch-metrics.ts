/** Defines the metrics of watches and the change history. */
import type { Meter } from '@opentelemetry/api';
import type { ReplicaHost } from '../../raft/index.js';
import { CONTROLLER_GROUP, shardName } from '../../shardctrl/index.js';
import { kvMachineOf } from '../replica/state-access.js';
import type { WatchService } from '../watch/watch-service.js';

export interface WatchSources {
  readonly host: ReplicaHost;
  readonly watches: Pick<WatchService, 'watcherCount' | 'eventCounts'>;
}

export function observeWatches(meter: Meter, node: string, { host, watches }: WatchSources): void {
  meter
    .createObservableGauge('quorate_watchers', { description: 'Open watches on this node' })
    .addCallback((result) => result.observe(watches.watcherCount, { node }));
  meter
    .createObservableCounter('quorate_watch_events', { description: 'Events sent to watchers' })
    .addCallback((result) => {
      for (const [event, count] of watches.eventCounts) result.observe(count, { node, event });
    });
  meter
    .createObservableGauge('quorate_watch_history_bytes', { description: 'Change history of the local replica' })
    .addCallback((result) => {
      for (const group of host.groups()) {
        const replica = host.get(group);
        if (group === CONTROLLER_GROUP || replica === undefined) continue;
        result.observe(kvMachineOf(replica).history.bytes, { node, group: shardName(group) });
      }
    });
}
