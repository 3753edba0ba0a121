/** Draws the 16,384 slots in rows, colored by owner. Slots that are still to move carry their destination's stripes. */
import { useState } from 'preact/hooks';
import { countSlots, SLOT_COUNT } from '../../../shardctrl/model/slot-ranges.ts';
import type { HotView, PlanMoveView } from '../../client/index.ts';
import { countText, percentText, plural } from '../lib/format.ts';
import { Button } from '../ui/controls.tsx';
import { ShardName, shardColor } from '../ui/indicators.tsx';
import { clip, type Owners, rangesOf, type Segment, segmentsOf } from './slot-layout.ts';

const ROW_SLOTS = 2_048;
const ROW_STARTS = Array.from({ length: SLOT_COUNT / ROW_SLOTS }, (_, row) => row * ROW_SLOTS);

const extent = (slots: number): string => `${(100 * slots) / ROW_SLOTS}%`;

interface SlotMapProps {
  owners: Owners;
  moves?: readonly PlanMoveView[];
  hot?: HotView['slots'];
}

export function SlotMap({ owners, moves = [], hot = [] }: SlotMapProps) {
  const [chosen, setChosen] = useState<string>();
  const highlighted = owners.find(({ id }) => id === chosen)?.id;
  const segments = segmentsOf(owners, moves);
  const isDimmed = ({ owner, to }: Segment) => highlighted !== undefined && owner !== highlighted && to !== highlighted;
  return (
    <>
      <div class="slot-map" role="img" aria-label={`The slots of ${plural(owners.length, 'shard')}`}>
        {ROW_STARTS.map((start) => (
          <div key={start} class="slot-row" data-start={start}>
            {clip(segments, start, start + ROW_SLOTS - 1).map((segment) => (
              <Block key={segment.first} segment={segment} dimmed={isDimmed(segment)} />
            ))}
            {hot
              .filter(({ slot }) => slot >= start && slot < start + ROW_SLOTS)
              .map(({ slot, share }) => (
                <i
                  key={`hot-${slot}`}
                  class="hot-slot"
                  style={{ left: extent(slot - start), '--heat': Math.sqrt(share) }}
                  title={`Slot ${slot}: ${percentText(share)} of requests`}
                />
              ))}
          </div>
        ))}
      </div>
      <fieldset class="slot-legend" aria-label="Slots per shard">
        {owners.map(({ id, slots }) => (
          <Button
            key={id}
            aria-pressed={id === highlighted}
            onClick={() => setChosen(id === highlighted ? undefined : id)}
          >
            <ShardName id={id} /> <small>{countText(countSlots(rangesOf(slots)))}</small>
          </Button>
        ))}
      </fieldset>
    </>
  );
}

function Block({ segment: { first, last, owner, to }, dimmed }: { segment: Segment; dimmed: boolean }) {
  const label = to === null ? owner : `${owner} → ${to}`;
  const colors = { '--owner': shardColor(owner), '--to': shardColor(to ?? owner) };
  return (
    <div
      class="slot-block"
      data-dimmed={dimmed}
      data-moving={to !== null}
      title={`Slots ${first}–${last}: ${label}`}
      style={{ left: extent(first % ROW_SLOTS), width: extent(last - first + 1), ...colors }}
    >
      <span>{label}</span>
    </div>
  );
}
