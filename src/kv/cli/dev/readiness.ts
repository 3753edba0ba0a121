/** Checks that every node of a development cluster is ready and every Raft group has a leader. */
import { type ClusterView, type HttpResponse, type HttpSend, QuorateClient } from '../../client/index.ts';

const PROBE_MS = 1_000;

export type Readiness =
  { readonly ready: true; readonly view: ClusterView } | { readonly ready: false; readonly waitingFor: string };

const waitingFor = (what: string): Readiness => ({ ready: false, waitingFor: what });

function checkLeaders(view: ClusterView): Readiness {
  if (view.controller.leader === null) return waitingFor('the controller has no leader');
  if (view.shards.length === 0) return waitingFor('no shards exist yet');
  const leaderless = view.shards.find((shard) => shard.leader === null);
  return leaderless === undefined ? { ready: true, view } : waitingFor(`shard ${leaderless.id} has no leader`);
}

/** Returns `: <detail>` from an error response, or '' if it has none. */
function detailSuffix({ body }: HttpResponse): string {
  try {
    const { detail } = JSON.parse(body.toString('utf8')) as { readonly detail?: unknown };
    return typeof detail === 'string' ? `: ${detail}` : '';
  } catch {
    return '';
  }
}

/** Probes each base URL in turn. Never throws. */
export async function probeCluster(bases: readonly string[], send: HttpSend, token?: string): Promise<Readiness> {
  let last: Readiness = waitingFor('no node is running');
  for (const base of bases) {
    try {
      const response = await send({ method: 'GET', url: `${base}/readyz`, headers: {}, timeoutMs: PROBE_MS });
      if (response.status !== 200) return waitingFor(`${base} is not ready${detailSuffix(response)}`);
      const client = new QuorateClient({ endpoints: [base], send, token, timeoutMs: PROBE_MS, direct: false });
      last = checkLeaders(await client.admin.cluster());
      if (!last.ready) return last;
    } catch {
      return waitingFor(`${base} is unreachable`);
    }
  }
  return last;
}
