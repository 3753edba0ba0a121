/** Runs the phantom workload against real nodes. */
import { LEVEL_5 } from '../../../shardctrl/index.js';
import type { ListRequest } from '../client-workloads/phantoms/round.js';
import { phantoms, phantomsChecker } from '../client-workloads/phantoms/workload.js';
import { jsonOf } from '../support/raw-http.js';
import { startWith } from './client-workload.js';
import { sendPlain } from './plain-http.js';
import type { Workload, WorkloadContext } from './workload.js';

const listsOf =
  (context: WorkloadContext): ListRequest =>
  async (query, random) => {
    const endpoint = random.pick(context.currentEndpoints());
    return jsonOf(await sendPlain(context, context.name, endpoint, { method: 'GET', path: '/v1/kv', query }));
  };

export const PHANTOMS: Workload = {
  name: 'phantoms',
  description:
    'transactions that compare ranges, during inserts and deletes; the history must be strictly serializable',
  level: LEVEL_5,
  isUnmeasured: true,
  start: startWith((context) => phantoms(context, listsOf(context), context.movingTag)),
  checker: phantomsChecker,
};
