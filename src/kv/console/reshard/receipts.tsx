/** The receipts of a plan, which show that each batch of slots arrived unchanged. */
import { useState } from 'preact/hooks';
import type { ReceiptView } from '../../client/index.ts';
import { byteText, durationText } from '../lib/format.ts';
import { useQuery } from '../lib/query.ts';
import { href } from '../lib/route.ts';
import { useSession } from '../lib/session.ts';
import { Badge } from '../ui/indicators.tsx';
import { Empty, Loaded } from '../ui/states.tsx';
import { type Column, numeric, Pager, Table } from '../ui/table.tsx';
import { DIRECTION, METHOD } from './plan-tables.tsx';

const PAGE_SIZE = 20;

const checksum = ({ source_checksum: source, destination_checksum: destination }: ReceiptView) => (
  <span title={`Source ${source}, destination ${destination}`}>
    <Badge state={source === destination ? 'match' : 'mismatch'} /> <code>{source.slice(0, 16)}</code>
  </span>
);

export function Receipts({ plan }: { plan: string }) {
  const { client } = useSession();
  const [page, setPage] = useState(0);
  const range = { id: plan, after: page * PAGE_SIZE, limit: PAGE_SIZE };
  const query = useQuery((options) => client.admin.request('GET /v1/admin/reshard/{id}/receipts', range, options), {
    input: page,
  });
  const columns: Column<ReceiptView>[] = [
    { title: 'Batch', cell: ({ number }) => number },
    DIRECTION,
    METHOD,
    {
      title: 'Slots',
      cell: ({ slots }) => (
        <span class="clipped" title={slots}>
          {slots}
        </span>
      ),
    },
    { title: 'Checksums', cell: checksum },
    { title: 'Epoch', cell: ({ epoch }) => <a href={href('resharding', { plan, epoch: String(epoch) })}>{epoch}</a> },
    numeric('Keys', ({ keys }) => keys),
    numeric('Data', ({ bytes }) => bytes, byteText),
    numeric('Pause', ({ pause_ms }) => pause_ms, durationText),
  ];
  return (
    <Loaded query={query} what="the receipts">
      {({ receipts, next }) => (
        <>
          {receipts.length === 0 ? (
            <Empty icon="file" title="No receipts">
              Each batch of slots gets one when it changes owner.
            </Empty>
          ) : (
            <Table columns={columns} rows={receipts} rowKey={({ number }) => number} />
          )}
          <Pager page={page} hasNext={next !== undefined} onChange={setPage} />
        </>
      )}
    </Loaded>
  );
}
