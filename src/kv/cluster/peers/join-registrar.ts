/** Registers joining nodes with the controller, which rejects an id that is in use or was removed permanently. */
import type { EventSink, NodeId } from '../../../raft/index.ts';
import type { ControllerClient } from '../map/controller-client.ts';
import type { Heartbeat } from './node-liveness.ts';

const REGISTER_TIMEOUT_MS = 2_000;

interface JoinRegistrarOptions {
  readonly controller: Pick<ControllerClient, 'propose'>;
  readonly event: EventSink;
  readonly failed: (error: unknown) => void;
}

export class JoinRegistrar {
  readonly #options: JoinRegistrarOptions;
  readonly #registering = new Set<NodeId>();
  /** The latest rejection reason per node, so that each is logged once. */
  readonly #rejections = new Map<NodeId, string>();

  constructor(options: JoinRegistrarOptions) {
    this.#options = options;
  }

  /** Proposes the node in the background. Its next heartbeat triggers a retry. */
  register({ node, supportedLevel }: Pick<Heartbeat, 'node' | 'supportedLevel'>): void {
    const { controller, failed } = this.#options;
    if (this.#registering.has(node.id)) return;
    this.#registering.add(node.id);
    controller
      .propose({ kind: 'register_node', node, supportedLevel }, REGISTER_TIMEOUT_MS)
      .then((response) => {
        if (response.kind !== 'result') return;
        if (response.result.kind === 'rejected') this.#recordRejection(node.id, response.result.reason);
        else if (response.result.kind === 'malformed') this.#recordRejection(node.id, response.result.detail);
        else this.clearRejection(node.id);
      })
      .catch(failed)
      .finally(() => this.#registering.delete(node.id));
  }

  #recordRejection(node: NodeId, reason: string): void {
    if (this.#rejections.get(node) === reason) return;
    this.#rejections.set(node, reason);
    this.#options.event('warn', `a node cannot join: ${reason}`, { peer: node });
  }

  clearRejection(node: NodeId): void {
    this.#rejections.delete(node);
  }

  /** Why the controller rejected the last registration sent from this node, or null. */
  rejectionOf(node: NodeId): string | null {
    return this.#rejections.get(node) ?? null;
  }
}
