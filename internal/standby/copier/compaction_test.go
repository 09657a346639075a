package copier_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/copier"
	"ottla.dev/ottla/internal/test/bubble"
)

func tombstone(offset model.Offset, key string) batch.Batch {
	builder := batch.NewCodecs().NewBuilder(batch.Plain(offset, 0))
	builder.Add(timestamp, []byte(key), nil)
	b, err := builder.Build()
	if err != nil {
		panic(err)
	}
	return b
}

func offsetsOf(differences []standbyop.Difference) (offsets []model.Offset) {
	for _, d := range differences {
		offsets = append(offsets, d.Offset)
	}
	return offsets
}

func TestVerifyCountsARecordAsCompactedOnlyWithEvidence(t *testing.T) {
	type log = []batch.Batch
	unlimited := map[string]string{"retention.ms": "-1"}
	both := log{records(0, "a"), records(1, "a")}
	for name, c := range map[string]struct {
		configs      map[string]string
		ownPolicy    bool
		source, copy log // each is followed by the same last record
		different    []model.Offset
	}{
		"a source that keeps everything": {
			configs: unlimited, source: both[1:], copy: both, different: []model.Offset{0},
		},
		"an unknown policy": {configs: unlimited, ownPolicy: true, source: both[1:], copy: both},
		"a mirror that is not compacted": {
			configs: unlimited, ownPolicy: true, source: both, copy: both[1:], different: []model.Offset{0},
		},
		"aborted": {configs: compacted(), source: log{transaction(1, 0, "a"), marker(1, 1, false)}},
		"committed": {
			configs: compacted(), source: log{transaction(1, 0, "a"), marker(1, 1, true)}, different: []model.Offset{0},
		},
		"replaced in a transaction": {
			configs: compacted(),
			source:  log{records(0, "a"), transaction(1, 1, "a"), marker(1, 2, true)},
			copy:    log{transaction(1, 1, "a"), marker(1, 2, true)},
		},
		"replaced by an aborted record": {
			configs:   compacted(),
			source:    log{records(0, "a"), transaction(1, 1, "a"), marker(1, 2, false)},
			different: []model.Offset{0},
		},
		"deleted": {configs: compacted(), copy: log{records(0, "a"), tombstone(1, "a")}},
		"deleted only at the source": {
			configs:   compacted(),
			source:    log{tombstone(1, "a")},
			copy:      log{records(0, "a")},
			different: []model.Offset{0, 1},
		},
		"a tombstone that the copy has missed": {
			configs:   compacted(),
			source:    log{records(0, "a"), tombstone(1, "a")},
			copy:      log{records(0, "a")},
			different: []model.Offset{1},
		},
		"a tombstone that the source has lost": {
			configs:   compacted(),
			source:    log{records(0, "a")},
			copy:      log{records(0, "a"), tombstone(1, "a")},
			different: []model.Offset{1},
		},
		"an expired tombstone": {configs: compacted(), source: log{records(0, "a"), tombstone(1, "a")}},
		"a replaced tombstone": {
			configs: compacted(),
			source:  log{records(0, "a"), records(2, "a")},
			copy:    log{records(0, "a"), tombstone(1, "a"), records(2, "a")},
		},
		"an aborted tombstone": {
			configs: compacted(),
			source:  log{records(0, "a")},
			copy:    append(log{records(0, "a")}, abortedTombstone(1, "a")...),
		},
		"a tombstone of an aborted value": {
			configs: compacted(),
			source:  log{transaction(1, 0, "a"), marker(1, 1, false), tombstone(2, "a")},
			copy:    log{transaction(1, 0, "a"), marker(1, 1, false)},
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, c.configs, func(r *rig) {
				r.dst.change(mirror.Change{Policies: []mirror.TopicPolicy{{ID: topicID, Own: c.ownPolicy}}})
				r.src.write(slices.Concat(c.source, log{records(9, "last")})...)
				r.dst.write(slices.Concat(c.copy, log{records(9, "last")})...)
				r.create()
				if v := r.verify(); !slices.Equal(offsetsOf(v.Differences), c.different) {
					r.t.Errorf("Verify = %+v", v)
				}
			})
		})
	}
}

func TestVerifyContinuesALongSearchInLaterRequests(t *testing.T) {
	withRig(t, compacted(), func(r *rig) {
		const filler = 14
		r.src.write(records(0, "lost", "replaced", "equal"))
		for i := range model.Offset(filler) {
			r.src.write(records(3+i, strings.Repeat("x", 400_000)))
		}
		r.src.write(records(3+filler, "replaced"))
		r.dst.write(records(2, "equal"))
		r.src.Net.SetDelay(func(string, string) time.Duration { return 100 * time.Millisecond })
		r.create()
		req := standbyop.VerifyRequest{Name: standby, Topic: topic, To: model.NoOffset}
		for requests := 1; ; requests++ {
			v, err := r.copiers[1].Verify(r.dst.Context(), req)
			if err != nil {
				r.t.Fatal(err)
			}
			if v.Next < v.To {
				req.To = v.To
				req.Resume = v.Resume
				continue
			}
			if requests < 2 || v.Compacted != 1 || fmt.Sprint(offsetsOf(v.Differences)) != "[0]" {
				r.t.Errorf("after %d requests, Verify = %+v", requests, v)
			}
			return
		}
	})
}

func TestNothingOfACompactedCopyIsAgreedIfTheSourceLosesRecords(t *testing.T) {
	withRig(t, compacted(), func(r *rig) {
		// The source's former leader had removed offset 0, because of a record that its successor lacks.
		r.dst.write(records(1, "b"), records(2, "a"))
		r.src.write(records(0, "a"), records(1, "b"), records(2, "c"))
		r.start()
		r.awaitStop(mirror.Truncated, model.NoOffset)
	})
}

func TestSlowFirstCopyIsComparedWithTheSource(t *testing.T) {
	for _, later := range []string{"a", "another key"} {
		t.Run(later, func(t *testing.T) {
			withRig(t, compacted(), func(r *rig) {
				r.dst.write(records(0, "a"), records(1, "b"))
				r.src.write(records(1, "b"), records(3, later))
				time.Sleep(20 * time.Second)
				r.start()
				if later == "a" {
					r.awaitCopy()
				} else { // its tombstone was at offset 2
					r.awaitStop(mirror.Compacted, model.NoOffset)
				}
			})
		})
	}
}

func TestFirstCopyWithoutTombstoneRetentionEnds(t *testing.T) {
	withRig(t, map[string]string{"cleanup.policy": "compact", "delete.retention.ms": "0"}, func(r *rig) {
		for i := range model.Offset(6) {
			r.src.write(records(2*i, fmt.Sprint(i, strings.Repeat("x", 400_000))))
		}
		r.start()
		r.awaitCopy()
	})
}

func TestNewLeaderOfAnIdleTopicIsAsFreshAsTheCheckpoint(t *testing.T) {
	for _, age := range []time.Duration{0, time.Minute} {
		t.Run(age.String(), func(t *testing.T) {
			withRig(t, compacted(), func(r *rig) {
				r.src.write(records(0, "a"), records(2, "b"))
				r.dst.write(records(0, "a"))
				time.Sleep(2 * time.Minute)
				r.saved.Store(&copier.Saved{End: 1, Time: time.Now().Add(-age), Position: fetch.At(1)})
				r.start()
				if age == 0 {
					r.awaitCopy()
				} else {
					r.awaitStop(mirror.Compacted, model.NoOffset)
				}
			})
		})
	}
}

func TestVerifyKnowsTheOutcomeOfAMarkerThatAGapHides(t *testing.T) {
	for name, c := range map[string]struct {
		commit    bool
		copied    batch.Batch // what compaction has left of the records before the gap
		different []model.Offset
	}{
		"committed":           {commit: true, copied: transaction(1, 1, "a")},
		"aborted":             {copied: records(0, "a")},
		"wrongly as aborted":  {commit: true, copied: records(0, "a"), different: []model.Offset{1}},
		"wrongly as replaced": {copied: transaction(1, 1, "a"), different: []model.Offset{0}},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, compacted(), func(r *rig) {
				const next = 3 * gap.MinSize
				gaps := mirror.PartitionGaps{TopicIDPartition: first, Gaps: []mirror.Range{{First: 2, End: next}}}
				r.src.change(mirror.Change{Gaps: []mirror.PartitionGaps{gaps}})
				r.dst.change(mirror.Change{Gaps: []mirror.PartitionGaps{gaps}})
				r.src.write(records(0, "a"), transaction(1, 1, "a"), marker(1, 2, c.commit), records(next, "later"))
				r.dst.write(c.copied, marker(1, 2, c.commit), records(next, "later"))
				r.create()
				if v := r.verify(); !slices.Equal(offsetsOf(v.Differences), c.different) {
					r.t.Errorf("Verify = %+v", v)
				}
			})
		})
	}
}

func TestVerifyKnowsTheOutcomeOfAHiddenMarkerThatTheCopyHasNotReached(t *testing.T) {
	withRig(t, compacted(), func(r *rig) {
		const next = 3 * gap.MinSize
		gaps := mirror.PartitionGaps{TopicIDPartition: first, Gaps: []mirror.Range{{First: 2, End: next}}}
		r.src.change(mirror.Change{Gaps: []mirror.PartitionGaps{gaps}})
		r.src.write(transaction(1, 1, "a"), marker(1, 2, true), records(next, "later"))
		r.dst.write(records(0, "a"), transaction(1, 1, "a"))
		r.create()
		if v := r.verify(); v.Different != 0 || v.Compacted != 1 {
			r.t.Errorf("Verify = %+v", v)
		}
	})
}

// The source is read again from the start of a transaction that is open in the mirror.
func TestVerifyFindsAMissingTombstoneAfterAnOpenTransaction(t *testing.T) {
	withRig(t, compacted(), func(r *rig) {
		open := transaction(1, 2, "b")
		last := records(9, "last")
		r.src.write(open, tombstone(3, "a"), last, marker(1, 10, true))
		r.dst.write(records(0, "a"), records(1, "b"), open, last)
		r.create()
		if v := r.verify(); !slices.Equal(offsetsOf(v.Differences), []model.Offset{0, 3}) {
			r.t.Errorf("Verify = %+v", v)
		}
	})
}

func TestVerifyExaminesTheTombstonesOfSeveralRequestsTogether(t *testing.T) {
	withRig(t, keepsTombstones(), func(r *rig) {
		const parts = 4
		r.src.write(records(0, "kept"))
		r.dst.write(records(0, "kept"))
		for i := range model.Offset(parts) {
			r.src.write(tombstone(10*i+1, fmt.Sprint("expired", i)))
			for j := range model.Offset(3) {
				r.src.write(large(10*i + 2 + j))
				r.dst.write(large(10*i + 2 + j))
			}
		}
		r.src.write(tombstone(50, "kept"), records(51, "last"))
		r.dst.write(records(51, "last"))
		r.src.Net.SetDelay(func(string, string) time.Duration { return 100 * time.Millisecond })
		r.create()
		req := standbyop.VerifyRequest{Name: standby, Topic: topic, To: model.NoOffset}
		for {
			v, err := r.copiers[1].Verify(r.dst.Context(), req)
			if err != nil {
				r.t.Fatal(err)
			}
			if v.Resume != "" {
				req.Resume = v.Resume
				continue
			}
			if v.Next < v.To || v.Compacted != parts || fmt.Sprint(offsetsOf(v.Differences)) != "[50]" {
				r.t.Errorf("Verify = %+v", v)
			}
			return
		}
	})
}

func TestVerifyDecidesAboutATombstoneBeforeTheEndOfALongLog(t *testing.T) {
	withRig(t, keepsTombstones(), func(r *rig) {
		r.src.write(tombstone(0, "expired"))
		for i := range model.Offset(20) {
			r.src.write(large(i + 1))
			r.dst.write(large(i + 1))
		}
		r.src.Net.SetDelay(func(string, string) time.Duration { return 100 * time.Millisecond })
		r.create()
		req := standbyop.VerifyRequest{Name: standby, Topic: topic, To: model.NoOffset}
		for {
			v, err := r.copiers[1].Verify(r.dst.Context(), req)
			if err != nil {
				r.t.Fatal(err)
			}
			if v.Resume == "" {
				if v.Next >= v.To || v.Compacted != 1 || v.Different != 0 {
					r.t.Errorf("Verify = %+v", v)
				}
				return
			}
			req.Resume = v.Resume
			bubble.Elapse(59 * time.Second) // as if the part had taken that long
		}
	})
}
