/**
 * The `address_takeover` fault: whenever one chosen node is down, a node of another cluster has its HTTP address. The
 * run fails if that node would serve anything but a probe.
 */

import { checkCluster } from '../../../../src/kv/server/http/server/request-headers.ts';
import { jsonResponse, problemResponse } from '../../../../src/kv/server/http/server/response.ts';
import { exchangeResponse } from '../../../support/http-exchange.ts';
import type { SimHttp } from '../../../support/sim-http.ts';
import type { Trace } from '../../common/trace.ts';

const OTHER_CLUSTER = 'b'.repeat(32);

export function takeOverAddress(http: SimHttp, node: string, trace: Trace, failed: (what: string) => void): void {
  http.stranger = (host, { method, url, headers }) => {
    if (host !== node) return null;
    trace.add('nemesis', `another cluster receives ${method} ${url.slice(0, 60)}`);
    const error = checkCluster(headers['X-Quorate-Cluster'], OTHER_CLUSTER);
    if (error === null && !url.endsWith('/livez')) failed(`another cluster served ${method} ${url.slice(0, 60)}`);
    const response = exchangeResponse(method, error ? problemResponse(error, 1) : jsonResponse(200, '{}', 1));
    return {
      status: response.status,
      headers: { ...response.headers, 'x-quorate-cluster': OTHER_CLUSTER },
      body: response.body,
    };
  };
}
