/** Carries the queries between Redis listeners. A node serves the method even without a listener, so that no peer waits. */
import * as z from 'zod';
import type { PeerQueries } from '../../api/index.ts';
import { gather } from '../../cluster/rpc/gather.ts';
import type { Rpc } from '../../cluster/rpc/rpc.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';

const envelope = z.object({ kind: z.string(), body: z.unknown() });

export function peerQueries(rpc: Rpc, nodes: PeerQueries['nodes']): PeerQueries {
  const handlers = new Map<string, (body: unknown) => unknown>();
  rpc.serve(
    defineMethod(Method.PeerQuery, envelope, z.unknown()),
    ({ kind, body }) => handlers.get(kind)?.(body) ?? null,
  );
  return {
    nodes,
    define({ kind, request, response, timeoutMs }, serve) {
      const method = defineMethod(Method.PeerQuery, envelope, response.nullable());
      handlers.set(kind, (body) => serve(request.parse(body)));
      return async (body, to = nodes()) => (await gather(rpc, to, method, { kind, body }, timeoutMs)).replies;
    },
  };
}
