/** Sends one request to several nodes and collects their responses. */
import type { NodeId } from '../../../raft/index.ts';
import type { Rpc } from './rpc.ts';
import type { RpcMethod } from './typed-rpc.ts';

/** Each member keeps the order in which the nodes were given. */
interface Gathered<Response> {
  readonly replies: ReadonlyMap<NodeId, Response>;
  /** The nodes that were called but gave no valid response in time. */
  readonly failed: NodeId[];
  /** All nodes without a reply: the failed and the skipped ones. */
  readonly missing: NodeId[];
}

/**
 * Calls the nodes in parallel, once each, and waits until every call has ended or `timeoutMs` has passed. The local
 * node is called only if it is in `nodes`, and responds through the same handler as it does to a peer.
 * @param skip selects the peers that are not worth waiting for, such as those that are down. Never skips the local node.
 */
export async function gather<Request, Response>(
  rpc: Rpc,
  nodes: readonly NodeId[],
  method: RpcMethod<Request, Response>,
  request: NoInfer<Request>,
  timeoutMs: number,
  skip?: (peer: NodeId) => boolean,
): Promise<Gathered<Response>> {
  const called = nodes.filter((node) => node === rpc.self || !skip?.(node));
  const results = await Promise.all(called.map((node) => rpc.request(node, method, request, timeoutMs)));
  const replies = new Map<NodeId, Response>();
  for (const [i, result] of results.entries()) if (result.kind === 'reply') replies.set(called[i]!, result.value);
  const hasNoReply = (node: NodeId): boolean => !replies.has(node);
  return { replies, failed: called.filter(hasNoReply), missing: nodes.filter(hasNoReply) };
}
