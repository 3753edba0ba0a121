/** Shows what another writer has done to a key that is being edited, and asks whether to overwrite it. */
import { Button, Checkbox } from '../ui/controls.tsx';
import { Notice } from '../ui/states.tsx';
import type { StoredKey } from './live-key.ts';
import { ValueView } from './value-view.tsx';

interface EditConflictProps {
  name: string;
  current: StoredKey | null;
  /** The TTL that a key that is gone would get. Empty if there is none. */
  formerTtl: string;
  onlyExpiry: boolean;
  overwrites: boolean;
  onOverwrites(overwrites: boolean): void;
  onKeepMine(): void;
}

export function EditConflict({ name, current, formerTtl, onlyExpiry, overwrites, ...on }: EditConflictProps) {
  const keepMine = <Button onClick={on.onKeepMine}>Keep my version</Button>;
  if (current === null) {
    return (
      <Notice tone="warning">
        <div class="row spread">
          <p class="grow">
            This key was deleted or expired while you were editing.
            {formerTtl && ` Your version gets a TTL of ${formerTtl}, which you can change.`}
          </p>
          {keepMine}
        </div>
      </Notice>
    );
  }
  return (
    <>
      {onlyExpiry ? (
        <Notice tone="info">
          This key changed while you were editing. Saving keeps its new value, which is below.
        </Notice>
      ) : (
        <Notice tone="warning">
          <div class="row spread">
            <p class="grow">This key changed while you were editing. Its new value is below.</p>
            {!overwrites && keepMine}
          </div>
          <Checkbox label="Overwrite it, even if it changes again" checked={overwrites} onChange={on.onOverwrites} />
        </Notice>
      )}
      <ValueView name={name} stored={current} />
    </>
  );
}
