package kafkanames

import (
	"slices"
	"sync"
	"time"

	dto "github.com/prometheus/client_model/go"

	"ottla.dev/ottla/internal/sys/metric"
)

// Kafka's percentiles are those of recent requests, whereas a Prometheus histogram counts from the start. So the
// quantiles are taken from the difference to an earlier scrape.
const (
	// latencySpan is how far that scrape lies back, if there has been one.
	latencySpan = 5 * time.Minute
	// snapshotInterval is the least time between two scrapes that are kept.
	snapshotInterval = time.Minute

	millisPerSecond = 1000
)

// A histogram has the cumulative count of each bucket, followed by that of all observations.
type histogram []uint64

// latencyWindow keeps earlier states of the histograms of request latency.
type latencyWindow struct {
	mu        sync.Mutex
	snapshots []snapshot // oldest first
}

type snapshot struct {
	at        time.Time
	byRequest map[string]histogram
}

// advance notes the current histograms, and returns those to subtract from them.
func (w *latencyWindow) advance(now snapshot) (earlier map[string]histogram) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.snapshots) > 1 && now.at.Sub(w.snapshots[1].at) >= latencySpan {
		w.snapshots = slices.Delete(w.snapshots, 0, 1)
	}
	if len(w.snapshots) > 0 && now.at.Sub(w.snapshots[0].at) >= latencySpan {
		earlier = w.snapshots[0].byRequest
	}
	if len(w.snapshots) == 0 || now.at.Sub(w.snapshots[len(w.snapshots)-1].at) >= snapshotInterval {
		w.snapshots = append(w.snapshots, now)
	}
	return earlier
}

// latencyQuantiles returns the quantiles of each kind of request that was timed recently, in milliseconds.
func latencyQuantiles(s *scrape) (all []series) {
	metrics := s.metrics("ottla_request_seconds")
	if len(metrics) == 0 {
		return nil
	}
	quantiles := map[string]float64{"0.50": .5, "0.75": .75, "0.95": .95, "0.98": .98, "0.99": .99, "0.999": .999}
	buckets := metrics[0].GetHistogram().GetBucket()
	current := histogramsByRequest(metrics)
	earlier := s.latencies.advance(snapshot{at: time.Now(), byRequest: current})
	for request, h := range current {
		recent := h.since(earlier[request])
		if recent[len(buckets)] == 0 {
			continue
		}
		for label, q := range quantiles {
			millis := recent.quantile(q, buckets) * millisPerSecond
			all = append(all, series{labels: []string{request, label}, value: millis})
		}
	}
	return all
}

// histogramsByRequest adds up the histograms of all listeners, by Kafka's kinds of requests.
func histogramsByRequest(metrics []*dto.Metric) map[string]histogram {
	kinds := map[string][]string{"Fetch": {"Fetch", "FetchConsumer"}, "FetchFollower": {"Fetch", "FetchFollower"}}
	sums := make(map[string]histogram)
	for _, m := range metrics {
		api := metric.Label(m, "api")
		requests, isFetch := kinds[api]
		if !isFetch {
			requests = []string{api}
		}
		buckets := m.GetHistogram().GetBucket()
		for _, request := range requests {
			if sums[request] == nil {
				sums[request] = make(histogram, len(buckets)+1)
			}
			for i, b := range buckets {
				sums[request][i] += b.GetCumulativeCount()
			}
			sums[request][len(buckets)] += m.GetHistogram().GetSampleCount()
		}
	}
	return sums
}

// since returns the observations that an earlier state lacks. That may be nil.
func (h histogram) since(earlier histogram) histogram {
	recent := slices.Clone(h)
	for i, count := range earlier {
		recent[i] -= min(count, recent[i]) // a controller's listener starts again at the end of a migration
	}
	return recent
}

// quantile interpolates within a bucket, as PromQL's histogram_quantile does. It is at most the last bucket's bound.
func (h histogram) quantile(q float64, buckets []*dto.Bucket) float64 {
	rank := q * float64(h[len(buckets)])
	var lower, below float64
	for i, b := range buckets {
		count := float64(h[i])
		if count >= rank {
			return lower + (b.GetUpperBound()-lower)*(rank-below)/(count-below)
		}
		lower = b.GetUpperBound()
		below = count
	}
	return lower
}
