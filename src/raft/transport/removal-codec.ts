/**
 * Encodes a `Removal` in the detail of a handshake's rejection, because release 0.4.0 accepts no further field:
 *
 *   detail = '[' code (' ' argument)* '] ' text
 *
 * A node acts on a removal irreversibly. An unknown code or an invalid argument therefore decodes as no removal, and the
 * node only logs the rejection and dials again.
 */
import type { NodeId } from '../core/index.js';
import type { Removal } from '../ports.js';

/** Release 0.4.0 sends and reads only these texts, so they must not change while its nodes can be peers. */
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
  const [prefix = '', words] = /^\[([^\]]*)\] /.exec(detail) ?? [];
  const removal = removalOf(words?.split(' ') ?? wordsFromRelease040(detail));
  return removal === undefined ? { detail } : { detail: detail.slice(prefix.length), removal };
}

/** Returns the code and the arguments that a text of release 0.4.0 stands for, or nothing for any other text. */
function wordsFromRelease040(detail: string): string[] {
  const [code, text] = Object.entries(TEXTS).find(([, text]) => detail.includes(text)) ?? [];
  return text === undefined ? [] : `${code}${detail.split(text)[1]}`.split(' ');
}
