/** The cluster's recent events, as a list and as a page. */

import { useState } from 'preact/hooks';
import { listText } from '../../api/text/list.ts';
import type { EventView } from '../../client/index.ts';
import { sentence } from '../lib/format.ts';
import { useQuery } from '../lib/query.ts';
import { useSession } from '../lib/session.ts';
import { Segments } from '../ui/controls.tsx';
import { Icon } from '../ui/icon.tsx';
import { Time } from '../ui/indicators.tsx';
import { Page } from '../ui/layout.tsx';
import { Empty, Loaded } from '../ui/states.tsx';

const LEVELS = { All: 'info', Warnings: 'warn', Errors: 'error' } as const;

export function EventsPage() {
  const [filter, setFilter] = useState<keyof typeof LEVELS>('All');
  return (
    <Page
      title="Events"
      subtitle="Changes of nodes, leaders, majorities, drains and plans, newest first."
      actions={<Segments label="Level" options={['All', 'Warnings', 'Errors']} value={filter} onChange={setFilter} />}
    >
      <div class="card">
        <EventList limit={200} level={LEVELS[filter]} />
      </div>
    </Page>
  );
}

export function EventList({ limit, level }: { limit: number; level: EventView['level'] }) {
  const { client } = useSession();
  const query = useQuery((options) => client.admin.events({ limit, level, ...options }), { input: level });
  return (
    <Loaded query={query} what="the events">
      {({ events, missing_nodes: missing }) => (
        <>
          {events.length === 0 ? (
            <Empty icon="events" title="No recent events" />
          ) : (
            <ol class="list">
              {events.map((event, i) => (
                <Row key={i} {...event} />
              ))}
            </ol>
          )}
          {missing.length > 0 && <small>Without the events of {listText(missing)}, which did not respond.</small>}
        </>
      )}
    </Loaded>
  );
}

function Row({ time, level, message, nodes, fields }: EventView) {
  const tone = level === 'warn' ? 'warning' : level;
  const words = message.split(/[ ,:]+/);
  const addsDetail = (value: string) => value.split(/[ ,:]+/).some((word) => !words.includes(word));
  const details = Object.entries({ ...fields, on: listText(nodes) })
    .filter(([name, value]) => name !== 'event' && addsDetail(value))
    .map((field) => field.join(' '));
  return (
    <li class="event">
      <span class={tone} role="img" aria-label={tone}>
        <Icon name={tone} />
      </span>
      <p>
        {sentence(message)} <small>{details.join(' · ')}</small>
      </p>
      <small>
        <Time at={time} />
      </small>
    </li>
  );
}
