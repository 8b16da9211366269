import { describe, expect, it } from 'vitest';
import { planShapes, SHAPES } from '../../bench/shape-table.ts';

describe('the plan of shapes', () => {
  it('without a choice has the 13 shapes unchanged', () => {
    const { fill, shapes } = planShapes({});
    expect(shapes).toHaveLength(13);
    expect(shapes).toStrictEqual(SHAPES);
    expect(fill).toMatchObject({ prefix: 'list/', calls: 10_000, keys: 10_000, valueBytes: 2048 });
  });

  it('stores the keys that the chosen reading shapes expect', () => {
    const { fill, shapes } = planShapes({ names: ['put-8k', 'list-500'], keys: 700, valueBytes: 100 });
    expect(shapes.map(({ name }) => name)).toEqual(['put-8k', 'list-500']);
    expect(shapes[1]).toMatchObject({ keys: 700, valueBytes: 100, limit: 500 });
    expect(fill).toMatchObject({ calls: 700, keys: 700, valueBytes: 100 });
  });

  it('with large values makes fewer writes, and keeps the stored keys', () => {
    const { fill, shapes } = planShapes({ names: ['put-256'], valueBytes: 2 ** 20 });
    expect(shapes[0]).toMatchObject({ calls: 64, valueBytes: 2 ** 20 });
    expect(fill).toEqual(planShapes({}).fill);
  });

  it('changes the watchers of the shape that has watchers', () => {
    const { shapes } = planShapes({ names: ['put-8k', 'watch-100'], watchers: 7 });
    expect(shapes.map(({ watchers }) => watchers)).toEqual([undefined, 7]);
  });

  it('refuses a choice that cannot be measured', () => {
    expect(() => planShapes({ names: ['put'] })).toThrow('unknown shape "put": use put-256, ');
    expect(() => planShapes({ valueBytes: 2 ** 21 })).toThrow('at most 1MiB');
    expect(() => planShapes({ names: ['get'], valueBytes: 2 ** 20 })).toThrow('use fewer --keys');
    expect(() => planShapes({ names: ['get'], watchers: 5 })).toThrow('leave out --watchers');
  });
});
