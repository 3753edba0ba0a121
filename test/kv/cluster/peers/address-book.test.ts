import { describe, expect, it } from 'vitest';
import type { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import { AddressBook } from '../../../../src/kv/cluster/peers/address-book.ts';

const noMap = { map: null, epoch: 0 } as ShardMapCache;

describe('AddressBook without a map', () => {
  it('keeps the known incarnation of a peer found at a new address', () => {
    const book = new AddressBook({
      self: 'n1',
      maps: noMap,
      known: new Map([
        ['n2', { address: 'h2:1', incarnation: 'b2' }],
        ['n3', { address: 'h3:1', incarnation: null }],
      ]),
      initialControllers: [],
    });
    expect(book.peers()).toEqual(
      new Map([
        ['n2', { address: 'h2:1', incarnation: 'b2' }],
        ['n3', { address: 'h3:1', incarnation: null }],
      ]),
    );
    book.addDiscovered('n2', 'h9:1');
    book.addDiscovered('n4', 'h4:1');
    expect([book.peers().get('n2'), book.peers().get('n4')]).toEqual([
      { address: 'h9:1', incarnation: 'b2' },
      { address: 'h4:1', incarnation: null },
    ]);
  });
});
