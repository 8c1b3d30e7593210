// The map of a collection. It asks the node for the documents in view, whatever the table has.
import { html, useEffect, useState } from "./preact.js";
import { call, documentLink } from "./api.js";
import { useLoaded } from "./hooks.js";
import { Problem, count } from "./parts.js";
import { WorldMap, isIn } from "./map.js";
import { at, isObject, pathOf, position } from "./values.js";

/** Most documents on the map: one page of a query. */
const POINTS_COUNT_MAX = 1000;
/** Most spellings of positions in one collection. Each needs 4 of the 16 aggregates of a query. */
const SPELLINGS_COUNT_MAX = 4;
/** How long the map must rest before the node is asked, in milliseconds. */
const REST_MS = 200;

/** Returns where these documents have positions: the steps to each `field`, and from the document to its two `axes`. */
export function positionFields(documents) {
  const found = new Map();
  const add = (value, field) => {
    const axes = position(value)?.steps.map(steps => [...field, ...steps]);
    if (axes) found.set(JSON.stringify(axes), { field, axes });
    else if (isObject(value)) for (const [name, member] of Object.entries(value)) add(member, [...field, name]);
  };
  documents.forEach(document => add(document, []));
  return [...found.values()].slice(0, SPELLINGS_COUNT_MAX);
}

/** Returns the area of all matching documents. */
async function extent(selection, fields) {
  const edges = ["min", "max"].flatMap(edge => [0, 1].map(axis => [edge, fields.map(({ axes }) => `${edge}(${pathOf(axes[axis])})`)]));
  const { groups: [found] } = await call("POST", "/query", { ...selection, aggregate: [...new Set(edges.flatMap(([, names]) => names))].join() });
  const area = edges.map(([edge, names]) => Math[edge](...names.map(name => found?.[name]).filter(Number.isFinite)));
  return area.every(Number.isFinite) ? area : undefined;
}

/** `listener` gets the function that takes the live changes of the collection. */
export function Located({ collection, filter, fields, listener }) {
  const [area, look] = useState();
  const [{ points, total, error }, setState] = useState({ points: [] });
  const paths = [...new Set(fields.map(({ field }) => pathOf(field)))];
  const within = area => {
    const places = paths.map(path => `within(${path}, ${area.map(degrees => degrees.toFixed(7))})`).join(" || ");
    return { collection, filter: filter ? `(${filter}) && (${places})` : places };
  };
  const pointsOf = ({ id, document }) => fields.map(({ field }) => position(at(document, field))).filter(place => place && isIn(area, place)).slice(0, 1)
    .map(place => ({ id, ...place, href: documentLink(collection, id) }));
  // If the collection is too large for that, the map starts with the world.
  const [start] = useLoaded(async () => ({ area: await extent(within([-90, -180, 90, 180]), fields).catch(() => undefined) }), []);
  useEffect(() => {
    if (!area) return undefined;
    const abort = new AbortController();
    const apply = (points, events) => {
      const byId = new Map(points.map(point => [point.id, [point]]));
      for (const event of events) byId.set(event.id, pointsOf(event));
      return [...byId.values()].flat();
    };
    // Changes that arrive during the query can be newer than its result.
    let missed = [];
    listener.current = events => {
      missed?.push(...events);
      setState(state => {
        const points = apply(state.points, events);
        const total = state.total > state.points.length ? state.total : points.length;
        return { ...state, points: points.slice(0, POINTS_COUNT_MAX), total };
      });
    };
    const load = async () => {
      const wanted = new Set(fields.flatMap(({ axes }) => axes.map(steps => pathOf(steps.filter(step => typeof step === "string")))));
      try {
        const page = await call("POST", "/query", { ...within(area), fields: [...wanted].join(), limit: POINTS_COUNT_MAX, total: true }, {}, abort.signal);
        const points = apply(page.documents.flatMap(pointsOf), missed);
        setState({ points: points.slice(0, POINTS_COUNT_MAX), total: page.next ? page.total : points.length });
      } catch (error) {
        if (!abort.signal.aborted) setState({ points: [], error });
      }
      missed = undefined;
    };
    const timer = setTimeout(load, REST_MS);
    return () => { clearTimeout(timer); abort.abort(); listener.current = undefined; };
  }, [area, paths.join()]);
  if (!start) return html`<div class="map" />`;
  return html`<${WorldMap} label="Map of the documents" first=${start.area} points=${points} look=${look} /><${Problem} error=${error} />
    <p class="faint caption">${total !== undefined && `${count(total, "document")} in view${total > points.length ? `, ${points.length.toLocaleString()} shown. Zoom in to see all.` : ""}`}</p>`;
}
