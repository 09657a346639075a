-- The queries of the benchmark. data_test.go defines the tables. Each query starts with its name, and may have notes:
--
--   check: count     compare only the number of rows, because the query does not determine which they are
--   formats: json    run only in these formats
--   columns: NAME    the records have ten times the columns of those in the query NAME; also "items" and "depth"
--   duckdb:          DuckDB's spelling follows

-- name: count
SELECT count(*) FROM events;

-- name: filter
SELECT id, user_id, amount FROM events WHERE type = 'purchase' AND amount > 400 AND country IN ('DE', 'FR', 'NO');

-- name: filter-time
SELECT count(*), sum(amount) FROM events
WHERE ts::timestamp >= TIMESTAMP '2026-03-02 00:00' AND ts::timestamp < TIMESTAMP '2026-03-04 12:00' AND coupon IS NOT NULL;

-- name: like
SELECT count(*) FROM events WHERE url LIKE '%/steel/%' OR url ILIKE '%REF=LAMP';

-- name: regexp
SELECT substring(url FROM '^/shop/([a-z]+)/') AS section, count(*) FROM events WHERE url ~ '-[0-9]{3}\?ref=(red|blue)' GROUP BY 1;
-- duckdb:
SELECT regexp_extract(url, '^/shop/([a-z]+)/', 1), count(*) FROM events WHERE regexp_matches(url, '-[0-9]{3}\?ref=(red|blue)') GROUP BY 1;

-- name: text-functions
SELECT upper(split_part(url, '/', 3)) || '-' || lower(country) AS label, max(length(url)), count(*) FROM events GROUP BY 1;

-- name: group-few
SELECT type, count(*), sum(amount), avg(duration_ms), min(amount), max(amount) FROM events GROUP BY type;

-- name: group-many
SELECT user_id, count(*), sum(amount) FROM events GROUP BY user_id;

-- name: group-text
SELECT url, count(*) AS n FROM events GROUP BY url HAVING count(*) > 1 ORDER BY n DESC, url LIMIT 20;

-- name: pivot
SELECT country, count(*) FILTER (WHERE type = 'view') AS views, sum(CASE WHEN type = 'purchase' THEN amount ELSE 0 END) AS revenue,
  avg(CASE WHEN mobile THEN 1.0 ELSE 0.0 END) AS mobile_share, count(coupon) AS coupons FROM events GROUP BY country;

-- name: count-distinct
SELECT country, count(DISTINCT user_id) AS visitors, count(DISTINCT url) AS pages FROM events GROUP BY country;

-- name: distinct
SELECT DISTINCT user_id, device FROM events;

-- name: percentiles
SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY duration_ms) AS p50, percentile_cont(0.95) WITHIN GROUP (ORDER BY duration_ms) AS p95,
  percentile_cont(0.99) WITHIN GROUP (ORDER BY duration_ms) AS p99 FROM events;

-- name: median-by-group
SELECT country, device, percentile_cont(0.5) WITHIN GROUP (ORDER BY amount) AS median, stddev(amount) FROM events GROUP BY 1, 2;

-- name: histogram
SELECT floor(amount / 25) * 25 AS bucket, count(*) FROM events GROUP BY 1 ORDER BY 1;

-- name: by-hour
SELECT date_trunc('hour', ts::timestamp) AS hour, type, count(*), sum(amount) FROM events GROUP BY 1, 2 ORDER BY 1, 2;

-- name: tumble
SELECT window_start, count(*), max(amount) FROM TUMBLE(events, ts, INTERVAL '5 minutes') GROUP BY window_start;
-- duckdb:
SELECT time_bucket(INTERVAL '5 minutes', ts::timestamp), count(*), max(amount) FROM events GROUP BY 1;

-- name: rollup
SELECT country, device, type, count(*), sum(amount) FROM events GROUP BY ROLLUP (country, device, type);

-- name: top-n
SELECT id, user_id, url, amount FROM events ORDER BY amount DESC, id LIMIT 10;

-- name: sort
SELECT id, country, amount FROM events ORDER BY country, amount DESC, id;

-- name: latest-by-key
SELECT DISTINCT ON (user_id) user_id, ts, type FROM events ORDER BY user_id, ts DESC;

-- name: string-agg
SELECT user_id, string_agg(type, '>' ORDER BY id) FROM events GROUP BY user_id;

-- name: join-small
SELECT c.region, sum(e.amount * c.vat / 100) FROM events e JOIN countries c ON c.code = e.country GROUP BY c.region;

-- name: join-large
SELECT e.device, p.method, count(*), sum(p.amount) FROM events e JOIN payments p ON p.event_id = e.id GROUP BY 1, 2;

-- name: join-three
SELECT u.plan, c.region, count(*), avg(e.amount) FROM events e JOIN users u ON u.user_id = e.user_id
LEFT JOIN countries c ON c.code = u.country WHERE u.age < 40 GROUP BY 1, 2;

-- name: join-or
SELECT s.channel, count(*) FROM signups s JOIN users u ON s.email = u.email OR s.phone = u.phone GROUP BY 1;

-- name: join-range
SELECT b.band, count(*) FROM events e JOIN bands b ON e.amount >= b.low AND e.amount < b.high GROUP BY b.band;

-- name: join-time-range
SELECT count(*) FROM payments p JOIN events e ON e.user_id = p.user_id
  AND e.ts::timestamp BETWEEN p.ts::timestamp - INTERVAL '1 hour' AND p.ts::timestamp;

-- name: anti-join
SELECT e.type, count(*) FROM events e WHERE NOT EXISTS (SELECT 1 FROM payments p WHERE p.event_id = e.id) GROUP BY 1;

-- name: semi-join
SELECT u.plan, count(*) FROM users u WHERE u.user_id IN (SELECT e.user_id FROM events e WHERE e.type = 'refund') GROUP BY 1;

-- name: lateral-latest
SELECT p.currency, sum(p.amount * r.rate) FROM payments p,
  LATERAL (SELECT x.rate FROM rates x WHERE x.currency = p.currency AND x.ts <= p.ts ORDER BY x.ts DESC LIMIT 1) r GROUP BY 1;
-- duckdb:
SELECT p.currency, sum(p.amount * r.rate) FROM payments p ASOF JOIN rates r ON r.currency = p.currency AND r.ts <= p.ts GROUP BY 1;

-- name: above-average
SELECT count(*) FROM events e WHERE e.duration_ms > (SELECT avg(x.duration_ms) FROM events x WHERE x.country = e.country);

-- name: except
SELECT user_id FROM events WHERE type = 'cart' EXCEPT SELECT user_id FROM payments;

-- name: rank
SELECT country, id, amount FROM (
  SELECT country, id, amount, row_number() OVER (PARTITION BY country ORDER BY amount DESC, id) AS place FROM events) r WHERE place <= 3;

-- name: running-sum
SELECT id, sum(amount) OVER (PARTITION BY user_id ORDER BY id) FROM events;

-- name: moving-average
SELECT max(smooth) FROM (SELECT avg(duration_ms) OVER (ORDER BY id ROWS BETWEEN 99 PRECEDING AND CURRENT ROW) AS smooth FROM events) m;

-- name: sessions
WITH gaps AS (
  SELECT user_id, id, CASE WHEN ts::timestamp - lag(ts::timestamp) OVER (PARTITION BY user_id ORDER BY id) <= INTERVAL '30 minutes'
    THEN 0 ELSE 1 END AS starts FROM events),
numbered AS (SELECT user_id, sum(starts) OVER (PARTITION BY user_id ORDER BY id) AS visit FROM gaps)
SELECT count(*), avg(n), max(n) FROM (SELECT user_id, visit, count(*) AS n FROM numbered GROUP BY 1, 2) s;

-- name: funnel
WITH steps AS (
  SELECT user_id, min(ts) FILTER (WHERE type = 'view') AS viewed, min(ts) FILTER (WHERE type = 'cart') AS carted,
    min(ts) FILTER (WHERE type = 'purchase') AS bought FROM events GROUP BY user_id)
SELECT count(viewed) AS a, count(*) FILTER (WHERE carted > viewed) AS b, count(*) FILTER (WHERE carted > viewed AND bought > carted) AS c FROM steps;

-- name: retention
WITH firsts AS (SELECT user_id, min(ts::date) AS cohort FROM events GROUP BY user_id)
SELECT f.cohort, e.ts::date - f.cohort AS days, count(DISTINCT e.user_id) FROM events e JOIN firsts f ON f.user_id = e.user_id GROUP BY 1, 2;

-- name: peek
-- check: count
SELECT * FROM events LIMIT 10;

-- name: peek-1000-partitions
-- check: count
-- formats: json
SELECT * FROM scattered LIMIT 1;

-- name: export
SELECT * FROM events;

-- name: wide-group
SELECT site, sum(c5), avg(c151), max(c297) FROM wide GROUP BY site;

-- name: wide-many-columns
SELECT sum(c10), sum(c20), sum(c30), sum(c40), sum(c50), sum(c60), sum(c70), sum(c80), sum(c90), sum(c100), sum(c110), sum(c120), sum(c130), sum(c140),
  avg(c151), avg(c161), avg(c171), avg(c181), avg(c191), avg(c201), avg(c211), avg(c221), avg(c231), avg(c241), avg(c251), avg(c261), avg(c271), avg(c281) FROM wide WHERE c299;

-- name: wide-top-n
SELECT * FROM wide ORDER BY c250 DESC, id LIMIT 10;

-- name: wide-export
SELECT * FROM wide;

-- name: columns
SELECT site, sum(c5), avg(c76), max(c147) FROM readings GROUP BY site;

-- name: columns-x10
-- columns: columns
SELECT site, sum(c5), avg(c751), max(c1497) FROM readings_x10 GROUP BY site;

-- name: all-columns
SELECT * FROM readings;

-- name: all-columns-x10
-- columns: all-columns
SELECT * FROM readings_x10;

-- name: declared-150
SELECT * FROM sensors;

-- name: declared-1500
-- columns: declared-150
SELECT * FROM sensors_1500;

-- name: deep-group
SELECT t.request.client.device.os.name, t.request.client.device.os.version.major, count(*), avg(t.response.timing.backend.db.wait_ms)
FROM traces t GROUP BY 1, 2;

-- name: deep-filter
SELECT t.id, t.service.host.pod.name, t.response.timing.total_ms FROM traces t
WHERE t.response.status >= 500 AND t.request.client.geo.position.lat > 45 AND NOT t.response.timing.backend.cache.hit;

-- name: deep-operators
SELECT request->'client'->'geo'->>'country' AS country, sum((response #>> '{timing,backend,db,calls}')::int) FROM traces
WHERE request @> '{"method": "POST"}' GROUP BY 1;
-- duckdb:
SELECT request.client.geo.country, sum(response.timing.backend.db.calls) FROM traces WHERE request.method = 'POST' GROUP BY 1;

-- name: deep-objects
SELECT t.id, t.request.client, t.response.timing FROM traces t WHERE t.service.name = 'cart';

-- name: deep-export
SELECT * FROM traces;

-- name: depth
SELECT sum(t.n), sum(t.child.child.child.child.n) FROM tree t;

-- name: depth-x10
-- depth: depth
SELECT sum(t.n), sum(t.child.child.child.child.child.child.child.child.child.child.child.child.child.child.child.child
  .child.child.child.child.child.child.child.child.child.child.child.child.child.child.child.child.child
  .child.child.child.child.child.child.child.child.child.child.child.child.child.child.child.child.n) FROM tree_x10 t;

-- name: unnest-group
SELECT i.category, sum(i.quantity * i.price), count(DISTINCT o.id) FROM orders o, unnest(o.items) i GROUP BY 1;
-- duckdb:
SELECT i.category, sum(i.quantity * i.price), count(DISTINCT id) FROM (SELECT id, unnest(items) AS i FROM orders) GROUP BY 1;

-- name: unnest-twice
SELECT label, count(*) FROM orders o, unnest(o.items) i, unnest(i.labels) label GROUP BY 1;
-- duckdb:
SELECT label, count(*) FROM (SELECT unnest(i.labels) AS label FROM (SELECT unnest(items) AS i FROM orders)) GROUP BY 1;

-- name: array-functions
SELECT o.status, avg(cardinality(o.items)), max(o.items[1].price) FROM orders o WHERE 'gift' = ANY (o.tags) GROUP BY 1;
-- duckdb:
SELECT status, avg(len(items)), max(items[1].price) FROM orders WHERE list_contains(tags, 'gift') GROUP BY 1;

-- name: array-exists
SELECT count(*) FROM orders o WHERE EXISTS (SELECT 1 FROM unnest(o.items) i WHERE i.price > 190 AND i.quantity > 3);
-- duckdb:
SELECT count(*) FROM orders WHERE len(list_filter(items, lambda i: i.price > 190 AND i.quantity > 3)) > 0;

-- name: array-export
SELECT * FROM orders;

-- name: cardinality
SELECT sum(i.quantity * o.shipping / cardinality(o.items)) FROM baskets o, unnest(o.items) i;
-- duckdb:
SELECT sum(i.quantity * shipping / n) FROM (SELECT shipping, len(items) AS n, unnest(items) AS i FROM baskets);

-- name: cardinality-x10
-- items: cardinality
SELECT sum(i.quantity * o.shipping / cardinality(o.items)) FROM baskets_x10 o, unnest(o.items) i;
-- duckdb:
SELECT sum(i.quantity * shipping / n) FROM (SELECT shipping, len(items) AS n, unnest(items) AS i FROM baskets_x10);
