/**
 * Encodes a `Removal` in the detail of a handshake's rejection, since a further field would need a new protocol version:
 *
 *   detail = '[' code (' ' argument)* '] ' text
 *
 * A node acts on a removal irreversibly. An unknown code or an invalid argument therefore decodes as no removal, and the
 * node only logs the rejection and dials again.
 */
import type { NodeId } from '../core/index.ts';
import type { Removal } from '../ports.ts';

const TEXTS: Record<Removal['code'], string> = {
  removed: 'was removed from this cluster; a joining node needs a new id and an empty data_dir',
  drained: 'this data_dir was drained in epoch',
  replaced: 'this data_dir was replaced by a new incarnation of the node; replaced:',
  id_free: 'the id belonged to a drained node; reconnect with the cluster id to take it',
};

function argumentsOf(removal: Removal): readonly (string | number)[] {
  if (removal.code === 'drained') return [removal.epoch];
  return removal.code === 'replaced' ? removal.incarnations : [];
}

function removalOf([code, ...args]: readonly string[]): Removal | undefined {
  if (code === 'removed' || code === 'id_free') return { code };
  if (code === 'drained' && /^[1-9]\d*$/.test(args[0] ?? '')) return { code, epoch: Number(args[0]) };
  return code === 'replaced' ? { code, incarnations: args } : undefined;
}

/** Returns the text that explains to an operator why `node` is rejected. */
export const describeRemoval = (node: NodeId, removal: Removal): string =>
  [...(removal.code === 'removed' ? [node] : []), TEXTS[removal.code], ...argumentsOf(removal)].join(' ');

export const encodeDetail = (text: string, removal: Removal | undefined): string =>
  removal === undefined ? text : `[${[removal.code, ...argumentsOf(removal)].join(' ')}] ${text}`;

export function decodeDetail(detail: string): { readonly detail: string; readonly removal?: Removal } {
  const [prefix = '', words = ''] = /^\[([^\]]*)\] /.exec(detail) ?? [];
  const removal = removalOf(words.split(' '));
  return removal === undefined ? { detail } : { detail: detail.slice(prefix.length), removal };
}
