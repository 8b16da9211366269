/**
 * Finds faults in the layout of a page: boxes that overlap or leave the screen, and text that is
 * cut off. These checks depend neither on fonts nor on the version of Chromium, as pictures would.
 */
import type { Page } from 'playwright-core';

interface Box {
  /** Tag, classes and first words. */
  readonly name: string;
  /** Number of the parent in the list; -1 for none. */
  readonly parent: number;
  readonly left: number;
  readonly top: number;
  readonly right: number;
  readonly bottom: number;
  /** The box has a place of its own beside its siblings. */
  readonly isBlock: boolean;
  /** The text is wider than the box. */
  readonly isTooNarrow: boolean;
  /** The part of the content outside the box is not drawn. */
  readonly isClipped: boolean;
  /** An ellipsis shows that something is missing. */
  readonly hasEllipsis: boolean;
}

/** Boxes may touch, and browsers round. */
const TOLERANCE = 1;

const BOXES = `(() => {
  const hasText = (element) => element.matches('td, th') ||
    [...element.childNodes].some((node) => node.nodeType === Node.TEXT_NODE && node.data.trim() !== '');
  const elements = [...document.querySelectorAll('body, body *')].filter((element) =>
    !element.closest('svg svg, svg > *, .hidden, .skip, dialog') && element.checkVisibility());
  return elements.map((element) => {
    const style = getComputedStyle(element);
    const { left, top, right, bottom } = element.getBoundingClientRect();
    return {
      name: [element.tagName.toLowerCase(), ...element.classList].join('.') + ' ' + element.textContent.slice(0, 30),
      parent: elements.indexOf(element.parentElement),
      left, top, right, bottom,
      isBlock: style.display !== 'inline' && ['static', 'relative', 'sticky'].includes(style.position),
      isTooNarrow: hasText(element) && style.display !== 'inline' && element.scrollWidth > element.clientWidth + ${TOLERANCE},
      isClipped: style.overflowX !== 'visible',
      hasEllipsis: style.textOverflow === 'ellipsis' || style.overflowX === 'auto',
    };
  });
})()`;

/** Returns the faults of the page at its present size. */
export async function layoutFaults(page: Page): Promise<string[]> {
  const boxes = await page.evaluate<Box[]>(BOXES);
  const { width } = page.viewportSize()!;
  const isInside = (box: Box): boolean => {
    if (box.left >= -TOLERANCE && box.right <= width + TOLERANCE) return true;
    for (let parent = boxes[box.parent]; parent !== undefined; parent = boxes[parent.parent]) {
      if (parent.isClipped) return true;
    }
    return false;
  };
  return [
    ...boxes.filter((box) => !isInside(box)).map(({ name }) => `outside the screen: ${name}`),
    ...boxes
      .filter(({ isTooNarrow, hasEllipsis }) => isTooNarrow && !hasEllipsis)
      .map(({ name }) => `cut off: ${name}`),
    ...boxes.flatMap((box, at) =>
      boxes
        .slice(at + 1)
        .filter((other) => other.parent === box.parent && overlaps(box, other))
        .map(({ name }) => `overlap: ${box.name} and ${name}`),
    ),
  ];
}

/** Returns the words in the elements of `selector` that continue in another line. */
export async function brokenWords(page: Page, selector: string): Promise<string[]> {
  return await page.evaluate<string[]>(`[...document.querySelectorAll(${JSON.stringify(selector)})].flatMap((element) =>
    [...element.childNodes].filter((node) => node.nodeType === Node.TEXT_NODE).flatMap((node) =>
      [...node.data.matchAll(/\\w+/g)].filter(({ 0: word, index }) => {
        const range = new Range();
        range.setStart(node, index);
        range.setEnd(node, index + word.length);
        return range.getClientRects().length > 1;
      }).map(([word]) => word)))`);
}

function overlaps(a: Box, b: Box): boolean {
  return (
    a.isBlock &&
    b.isBlock &&
    Math.min(a.right, b.right) - Math.max(a.left, b.left) > TOLERANCE &&
    Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top) > TOLERANCE
  );
}

/** Colour tokens of the design, in both themes. */
const TOKENS = {
  light: { live: '#0b7468', spare: '#86c1b7', lost: '#d6493f', unreachable: '#c9851c' },
  dark: { live: '#55c8b6', spare: '#2c7568', lost: '#e0645a', unreachable: '#d99a38' },
} as const;

/** Returns the voters in the quorum bar by the meaning of their colours. */
export async function quorumColours(page: Page, theme: 'light' | 'dark'): Promise<(string | undefined)[]> {
  const colours = await page.evaluate<string[]>(`[...document.querySelectorAll('.voters i')].map((voter) => {
    const { backgroundColor, boxShadow } = getComputedStyle(voter);
    return boxShadow === 'none' ? backgroundColor : boxShadow.slice(0, boxShadow.indexOf(')') + 1);
  })`);
  return colours.map((colour) => {
    const hex = `#${(colour.match(/\d+/gu) ?? []).map((part) => Number(part).toString(16).padStart(2, '0')).join('')}`;
    return Object.entries(TOKENS[theme]).find(([, token]) => token === hex)?.[0];
  });
}
