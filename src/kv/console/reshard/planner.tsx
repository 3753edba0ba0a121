/** Previews a reshard with a dry run, and starts it. */
import { useState } from 'preact/hooks';
import {
  MAX_CLUSTER_REPLICAS,
  MAX_CLUSTER_SHARDS,
  RESHARD_METHODS,
  SHARE_BY,
} from '../../api/limits/cluster-limits.js';
import type { PlanView, ReshardOptions } from '../../client/index.js';
import { byteText, countText, durationText, plural, sum } from '../lib/format.js';
import { useAction } from '../lib/hooks.js';
import { useCluster, useSession } from '../lib/session.js';
import { Button, Field, Form, Select } from '../ui/controls.js';
import { ConfirmButton } from '../ui/dialog.js';
import { Card, Facts } from '../ui/layout.js';
import { ErrorNotice, Notice } from '../ui/states.js';
import { Outcome, PlanWarnings, ReplicaChanges } from './plan-tables.js';

export interface Preview {
  readonly request: ReshardOptions;
  readonly plan: PlanView;
}

interface PlannerProps {
  preview: Preview | null;
  onPreview(preview: Preview | null): void;
  onStarted(): void;
}

const UNCHANGED = 'as before';
const SPEEDS = ['clients first', 'fast'];

const optional = (text: string, unit = 1) => (text === '' ? undefined : Math.round(Number(text) * unit));

export function Planner({ preview, onPreview, onStarted }: PlannerProps) {
  const { client } = useSession();
  const { cluster } = useCluster();
  const { run, pending, error } = useAction();
  const [form, setForm] = useState({
    shards: String(cluster.shards.length),
    replicas: '',
    by: UNCHANGED,
    method: 'auto',
    rate: '',
    speed: 'clients first',
  });
  const bind = (name: keyof typeof form) => ({
    value: form[name],
    onChange(value: string) {
      setForm({ ...form, [name]: value });
      onPreview(null);
    },
  });
  async function dryRun() {
    // The field shows the current number of shards. Sending that would even them out, when only the replicas are to change.
    const keepsShards = form.replicas !== '' && Number(form.shards) === cluster.shards.length;
    const request = {
      shards: keepsShards ? undefined : Number(form.shards),
      replicas: optional(form.replicas),
      by: SHARE_BY.find((quantity) => quantity === form.by),
      method: RESHARD_METHODS.find((method) => method === form.method),
      maxRateBytes: optional(form.rate, 2 ** 20),
      fast: form.speed === 'fast',
    };
    onPreview({ request, plan: await client.admin.reshard({ ...request, dryRun: true }) });
  }
  return (
    <Card title="New plan" subtitle="A preview changes nothing.">
      <Form onSubmit={() => run(dryRun)}>
        <div class="fields">
          <Field label="Shards" {...bind('shards')}>
            {(control) => <input {...control} type="number" min={1} max={MAX_CLUSTER_SHARDS} required />}
          </Field>
          <Field label="Replicas" {...bind('replicas')}>
            {(control) => (
              <input {...control} type="number" min={1} max={MAX_CLUSTER_REPLICAS} placeholder="Unchanged" />
            )}
          </Field>
          <Select label="Balance by" options={[UNCHANGED, ...SHARE_BY]} {...bind('by')} />
          <Select label="Method" options={RESHARD_METHODS} {...bind('method')} />
          <Select label="Speed" options={SPEEDS} {...bind('speed')} />
          <Field label="Copy limit (MiB/s)" {...bind('rate')}>
            {(control) => <input {...control} type="number" min={0.001} step="any" placeholder="Automatic" />}
          </Field>
          <Button type="submit" class={preview ? '' : 'primary'} aria-busy={pending}>
            Preview
          </Button>
        </div>
      </Form>
      <ErrorNotice error={error} />
      {preview && <PreviewSummary {...preview} onStarted={onStarted} />}
    </Card>
  );
}

function PreviewSummary({ request, plan, onStarted }: Preview & { onStarted(): void }) {
  const { client } = useSession();
  const { moves, predicted, replica_changes, retired_shards } = plan;
  if (moves.length === 0 && !replica_changes && !retired_shards?.length) {
    return <Notice tone="good">The cluster already has this layout.</Notice>;
  }
  const total = (field: 'slot_count' | 'keys' | 'bytes') => sum(moves.map((move) => move[field]));
  const facts = {
    'Slots to move': countText(total('slot_count')),
    Keys: countText(total('keys')),
    Data: byteText(total('bytes')),
    'Data to copy': byteText(sum(moves.map(({ method, bytes }) => (method === 'split' ? 0 : bytes)))),
    'Estimated time': <span title={predicted?.from}>{durationText(predicted?.time_ms)}</span>,
    'Possible range': `${durationText(predicted?.time_ms_min)} to ${durationText(predicted?.time_ms_max)}`,
    'Typical pause': durationText(predicted?.pause_ms),
  };
  return (
    <>
      <div class="row spread">
        <Facts facts={facts} />
        <ConfirmButton
          variant="primary"
          label="Start"
          title={
            request.shards === undefined ? 'Change the replicas?' : `Reshard to ${plural(request.shards, 'shard')}?`
          }
          action="Start resharding"
          onConfirm={() => client.admin.reshard(request).then(onStarted)}
        >
          <p>
            {facts['Slots to move']} slots will change owner while clients keep reading and writing. You can pause or
            cancel the plan at any time.
          </p>
        </ConfirmButton>
      </div>
      <PlanWarnings plan={plan} />
      <Outcome plan={plan} />
      <ReplicaChanges plan={plan} />
    </>
  );
}
