package commands

import (
	"testing"

	"ottla.dev/ottla/internal/test/memcluster"
)

const lagConflict = "conflict topic config setting min.compaction.lag.ms (10) > max.compaction.lag.ms (5)"

func TestARequestCannotCrossTheCompactionLags(t *testing.T) {
	inEmptyRegions(t, 1, memcluster.Props{}, func(_ *testing.T, r regions) {
		r.expect("topic create t --config min.compaction.lag.ms=10 --config max.compaction.lag.ms=5"+east,
			1, lagConflict)
		r.must("topic create t --config min.compaction.lag.ms=10"+east, "")
		settle()
		r.expect("config set topic t max.compaction.lag.ms=5"+east, 1, lagConflict)
	})
}

func TestATopicWithCrossedCompactionLagsKeepsWorking(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.must("config set topic orders min.compaction.lag.ms=10"+east, "")
		r.must("config set cluster log.cleaner.max.compaction.lag.ms=5"+east, "")
		r.must("config set topic orders retention.bytes=1000000"+east, "")
		r.must("topic delete orders"+east, "")
		r.must("topic undelete orders"+east, "")
		settle()

		r.follow()
		r.must("config set cluster log.cleaner.max.compaction.lag.ms=7"+east, "")
		r.must("standby promote dr --execute"+west, "") // it copies the configs a last time
		r.expect("config describe topic orders -o json"+west, 0, `"7"`, `"10"`)
	})
}
