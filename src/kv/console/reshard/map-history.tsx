/** The slot map, live or at an earlier epoch. */
import { EPOCHS_KEPT } from '../../api/limits/cluster-limits.ts';
import type { PlanMoveView } from '../../client/index.ts';
import { useQuery } from '../lib/query.ts';
import { href, type Params } from '../lib/route.ts';
import { useCluster, useSession } from '../lib/session.ts';
import { Button } from '../ui/controls.tsx';
import { Icon } from '../ui/icon.tsx';
import { Card } from '../ui/layout.tsx';
import { Loaded } from '../ui/states.tsx';
import { SlotMap } from './slot-map.tsx';

export function MapHistory({ params, moves }: { params: Params; moves: readonly PlanMoveView[] }) {
  const { cluster } = useCluster();
  const oldest = Math.max(1, cluster.epoch - EPOCHS_KEPT + 1);
  const epoch = Number(params.epoch) || cluster.epoch;
  const live = epoch === cluster.epoch;
  // Replaces the history entry, so that Back does not retrace every step.
  const show = (target: number) =>
    location.replace(href('resharding', { ...params, epoch: target < cluster.epoch ? String(target) : undefined }));
  const stepper = (
    <>
      <Button aria-label="Previous epoch" disabled={epoch <= oldest} onClick={() => show(epoch - 1)}>
        <Icon name="previous" />
      </Button>
      <input
        type="range"
        aria-label="Epoch"
        min={oldest}
        max={cluster.epoch}
        value={epoch}
        onInput={(event) => show(event.currentTarget.valueAsNumber)}
      />
      <Button aria-label="Next epoch" disabled={live} onClick={() => show(epoch + 1)}>
        <Icon name="next" />
      </Button>
      <Button disabled={live} onClick={() => show(cluster.epoch)}>
        Latest
      </Button>
    </>
  );
  const note = moves.length > 0 ? 'live · striped slots are still to move' : 'live';
  return (
    <Card
      title="Slot map"
      subtitle={live ? `Epoch ${epoch} · ${note}` : `Epoch ${epoch} of ${cluster.epoch}`}
      actions={stepper}
    >
      {live ? <SlotMap owners={cluster.shards} moves={moves} /> : <EarlierMap epoch={epoch} />}
    </Card>
  );
}

function EarlierMap({ epoch }: { epoch: number }) {
  const { client } = useSession();
  const query = useQuery((options) => client.admin.map({ epoch, ...options }), { everyMs: null, input: epoch });
  return (
    <Loaded query={query} what="the map">
      {(map) => <SlotMap owners={map.shards} />}
    </Loaded>
  );
}
