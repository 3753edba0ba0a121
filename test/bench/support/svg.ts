/** The page, text and colors that the charts share. A chart has its own background, in the reader's color scheme. */

export const WIDTH = 880;
export const MARGIN = 28;

const STYLE = `
text { font: 13px -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif; fill: #1f2328; dominant-baseline: central }
.title { font-size: 19px } .title, .strong { font-weight: 600 } .note { font-size: 12px; fill: #59636e }
.middle { text-anchor: middle } .end { text-anchor: end }
.page { fill: #fff } .grid, .page { stroke: #dfe3e8 } .ink { stroke: #1f2328 }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 } .note { fill: #9198a1 } .page { fill: #0d1117 }
  .grid, .page { stroke: #2f353d } .ink { stroke: #e6edf3 }
}`;

const escaped = (content: string): string => content.replaceAll('&', '&amp;').replaceAll('<', '&lt;');

export const text = (x: number, y: number, content: string, style = ''): string =>
  `<text x="${x}" y="${y}" class="${style}">${escaped(content)}</text>`;

interface Page {
  readonly title: string;
  readonly subtitle: string;
  readonly height: number;
  /** Additional CSS. */
  readonly style: string;
}

/** Returns an SVG document. The headings take the top 72 pixels. */
export const svgPage = ({ title, subtitle, height, style }: Page, shapes: readonly string[]): string =>
  [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" viewBox="0 0 ${WIDTH} ${height}" role="img">`,
    `<title>${escaped(title)}</title>`,
    `<style>${STYLE}${style}</style>`,
    `<rect x="0.5" y="0.5" width="${WIDTH - 1}" height="${height - 1}" rx="8" class="page"/>`,
    text(MARGIN, 36, title, 'title'),
    text(MARGIN, 62, subtitle, 'note'),
    ...shapes,
    '</svg>\n',
  ].join('\n');
