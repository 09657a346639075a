package runner

import (
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sys/metric"
)

func (r *Runner) registerMetrics() {
	c := r.cfg.Metrics.NewCollector()
	gauge := func(name, help string) metric.Emit { return c.Gauge("ottla_sql_query_"+name, help, "query") }
	counter := func(name, help string) metric.Emit { return c.Counter("ottla_sql_query_"+name, help, "query") }
	var (
		readable = c.Gauge("ottla_sql_catalog_readable",
			"0 if the last attempt to read the catalog of queries failed, otherwise 1.")
		running = gauge("running",
			"1 if the query is running on this runner; 0 if it is starting, restoring, rebalancing or has failed.")
		tasks     = gauge("tasks", "Number of the query's tasks on this runner.")
		lag       = gauge("lag", "Number of input offsets that this runner's tasks have not processed.")
		watermark = gauge("watermark_seconds", "Lowest watermark of this runner's tasks, as a Unix time.")
		size      = gauge("state_bytes", "Estimated size of the query's local state.")
		processed = counter("records_total",
			"Number of records processed and committed, including those of repartition topics.")
		late        = counter("late_records_total", "Number of rows that arrived after their window had closed.")
		bad         = counter("bad_records_total", "Number of records and values that the query could not use.")
		commits     = counter("commits_total", "Number of committed transactions.")
		aborts      = counter("aborts_total", "Number of aborted transactions.")
		truncations = counter("truncations_total",
			"Number of times that a topic had lost records that the query had read.")
		failures = counter("failures_total", "Number of times that the query has failed and was restarted.")
	)
	flag := func(b bool) float64 { return map[bool]float64{true: 1}[b] }
	c.Register(func(s metric.Scrape) {
		queries, _, readErr := r.snapshot()
		readable(s, flag(readErr == nil))
		seen := map[string]bool{} // a dropped query may still be stopping when its name is used again
		for _, q := range queries {
			if seen[q.Name] {
				continue
			}
			p, t := q.progress()
			seen[q.Name] = true
			running(s, flag(p.State == catalog.Running), q.Name)
			tasks(s, float64(p.Tasks), q.Name)
			lag(s, float64(p.Lag), q.Name)
			size(s, float64(p.StateBytes), q.Name)
			processed(s, float64(t.processed), q.Name)
			late(s, float64(t.late), q.Name)
			bad(s, float64(t.bad), q.Name)
			commits(s, float64(t.commits), q.Name)
			aborts(s, float64(t.aborts), q.Name)
			truncations(s, float64(t.truncations), q.Name)
			failures(s, float64(t.failures), q.Name)
			if p.Watermark != nil {
				watermark(s, float64(*p.Watermark)/1000, q.Name)
			}
		}
	})
}
