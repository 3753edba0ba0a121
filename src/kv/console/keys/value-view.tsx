/** Shows a value as a table, JSON, text or a hex dump. Whatever its content type, it only ever becomes text nodes. */
import { useMemo, useState } from 'preact/hooks';
import { collectionTypeOf } from '../../api/format/collection-codec.ts';
import { byteText } from '../lib/format.ts';
import { Button, Segments } from '../ui/controls.tsx';
import { Scrollable } from '../ui/layout.tsx';
import { Empty, Notice } from '../ui/states.tsx';
import { CollectionTable } from './collection-table.tsx';
import { collectionOf, formatJson, hexDump, jsonError, textOf } from './value-formats.ts';

type Format = 'Table' | 'JSON' | 'Text' | 'Hex';

const MAX_SHOWN_BYTES = 65_536;

/** Returns the formats that can show the value, best first. */
function formatsOf(value: Buffer): Format[] {
  const text = textOf(value);
  if (text === null) return ['Hex'];
  return value.length <= MAX_SHOWN_BYTES && jsonError(text) === null ? ['JSON', 'Text', 'Hex'] : ['Text', 'Hex'];
}

function render(value: Buffer, format: Format) {
  const shown = Buffer.from(value.subarray(0, MAX_SHOWN_BYTES));
  if (format === 'Hex') return hexDump(shown);
  if (format === 'Text') return shown.toString();
  return formatJson(shown.toString()).map(({ kind, text }, i) => (
    <span key={i} class={`json-${kind}`}>
      {text}
    </span>
  ));
}

function download(name: string, value: Buffer): void {
  // A blob shares the console's origin, so it must not get the stored content type.
  const url = URL.createObjectURL(new Blob([new Uint8Array(value)], { type: 'application/octet-stream' }));
  Object.assign(document.createElement('a'), { href: url, download: name }).click();
  URL.revokeObjectURL(url);
}

export function ValueView({
  name,
  stored: { value, contentType },
}: {
  name: string;
  stored: { value: Buffer; contentType: string };
}) {
  const [chosen, setChosen] = useState<Format | null>(null);
  const collection = useMemo(() => collectionOf(value, contentType), [value, contentType]);
  const formats = useMemo((): Format[] => (collection ? ['Table', 'Hex'] : formatsOf(value)), [value, collection]);
  const format = chosen !== null && formats.includes(chosen) ? chosen : formats[0]!;
  const content = useMemo(() => format !== 'Table' && render(value, format), [value, format]);
  if (value.length === 0) return <Empty icon="file" title="The value is empty" />;
  const type = collectionTypeOf(contentType);
  return (
    <>
      {type !== null && collection === null && (
        <Notice tone="warning">This value has the content type of a {type}, but not its format.</Notice>
      )}
      <div class="row spread">
        <Segments label="Format" options={formats} value={format} onChange={setChosen} />
        <Button onClick={() => download(name, value)}>Download</Button>
      </div>
      {collection && format === 'Table' ? (
        <CollectionTable collection={collection} />
      ) : (
        <>
          <div class="value" data-format={format}>
            <Scrollable>
              <pre>{content}</pre>
            </Scrollable>
          </div>
          {value.length > MAX_SHOWN_BYTES && (
            <small>Showing the first {byteText(MAX_SHOWN_BYTES)}. Download the value to see all of it.</small>
          )}
        </>
      )}
    </>
  );
}
