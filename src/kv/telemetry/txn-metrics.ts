/** The metrics of transactions. Requests and their latency are part of the HTTP metrics. */
import type { Meter } from '@opentelemetry/api';
import type { ReplicaHost } from '../../raft/index.js';
import { CONTROLLER_GROUP, shardName } from '../../shardctrl/index.js';
import { kvMachineOf } from '../replica/state-access.js';
import type { Transactions } from '../txn/transactions.js';

export function observeTransactions(meter: Meter, node: string, host: ReplicaHost, transactions: Transactions): void {
  const attempts = meter.createCounter('quorate_txn_attempts', {
    description: 'Transaction attempts run by this node',
  });
  transactions.onAttempt = (mode, outcome) => attempts.add(1, { node, mode, outcome });
  const recovered = meter.createObservableCounter('quorate_txn_recovered', {
    description: 'Prepared transactions finished after asking their home shard',
  });
  const locks = meter.createObservableGauge('quorate_txn_locked_keys', { description: 'Keys locked by transactions' });
  const records = meter.createObservableGauge('quorate_txn_records', {
    description: 'Transactions that are pending or await confirmation by a participant',
  });
  meter.addBatchObservableCallback(
    (result) => {
      result.observe(recovered, transactions.recovery.recovered, { node });
      for (const group of host.groups()) {
        const replica = host.get(group);
        if (group === CONTROLLER_GROUP || !replica?.isReadyLeader) continue;
        const { txns } = kvMachineOf(replica);
        const labels = { node, group: shardName(group) };
        result.observe(locks, txns.locks.size, labels);
        result.observe(records, txns.allRecords().length, labels);
      }
    },
    [recovered, locks, records],
  );
}
