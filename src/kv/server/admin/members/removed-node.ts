/** Makes a node reject all client requests once it has been removed from the cluster. */
import type { NodeId } from '../../../../raft/index.ts';
import type { AdminService, KvService } from '../../../api/index.ts';
import { fail, nodeLeft } from '../../../api/result.ts';
import { type AdminMiddleware, withMiddleware } from '../middleware.ts';

interface Services {
  readonly kv: KvService;
  readonly admin: AdminService;
}

interface Removal {
  /** The explanation for clients, or null while the node is a member. */
  readonly reason: string | null;
}

export function rejectWhenRemoved({ kv, admin }: Services, self: NodeId, removal: Removal): Services {
  const middleware: AdminMiddleware = async (call, next) => {
    if (removal.reason === null) return next();
    // A client may be polling this very node for the end of its drain; respond as any other node would.
    // A permanent removal needs the controller, so this node cannot confirm it.
    if (call.name === 'removeNode' && call.input.id === self && !call.input.permanent) return nodeLeft(self);
    return fail('unavailable', removal.reason);
  };
  const failed = (detail: string) => ({ kind: 'failed', error: { code: 'unavailable', detail } }) as const;
  /** Guards a service whose methods all resolve to a `Result`. */
  const guarded = <Service extends object>(service: Service): Service =>
    Object.fromEntries(
      Object.entries(service).map(([name, call]) => [
        name,
        async (...args: unknown[]) => (removal.reason === null ? call(...args) : fail('unavailable', removal.reason)),
      ]),
    ) as Service;
  return {
    kv: {
      ...kv,
      leases: guarded(kv.leases),
      logs: guarded(kv.logs),
      snapshots: guarded(kv.snapshots),
      getIn: async (snapshot, key, context) =>
        removal.reason === null ? kv.getIn(snapshot, key, context) : failed(removal.reason),
      readKeys: async (request, context) =>
        removal.reason === null ? kv.readKeys(request, context) : failed(removal.reason).error,
      messages: {
        publish: async (messages, client) =>
          removal.reason === null ? kv.messages.publish(messages, client) : fail('unavailable', removal.reason),
        setReceiver: (receive) => kv.messages.setReceiver(receive),
      },
      execute: (request, context, done) =>
        removal.reason === null ? kv.execute(request, context, done) : done(failed(removal.reason)),
      batch: async (requests, context) => {
        const { reason } = removal;
        return reason === null ? kv.batch(requests, context) : requests.map(() => failed(reason));
      },
      transact: async (request, context) =>
        removal.reason === null ? kv.transact(request, context) : failed(removal.reason),
      deleteRange: async (range, context) =>
        removal.reason === null ? kv.deleteRange(range, context) : failed(removal.reason),
      deleteListed: async (items, context) => {
        const { reason } = removal;
        if (reason === null) return kv.deleteListed(items, context);
        return { count: 0, left: items.map((item) => ({ ...item, error: failed(reason).error })) };
      },
      watch: async (request, context) =>
        removal.reason === null ? kv.watch(request, context) : fail('unavailable', removal.reason),
      list: (request, context) =>
        removal.reason === null ? kv.list(request, context) : Promise.resolve(failed(removal.reason)),
    },
    admin: {
      ...withMiddleware(admin, middleware),
      assessment: () => (removal.reason === null ? admin.assessment() : null),
      readiness: () =>
        removal.reason === null
          ? admin.readiness()
          : { ready: false, checks: [{ name: 'cluster', ok: false, detail: removal.reason }] },
    },
  };
}
