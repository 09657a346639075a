package company_test

import (
	"fmt"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// A feature is something that a company relies on through an upgrade, a restore and a switch-over. All features share
// the cluster, so each uses its own names. Only check is required. A hook closes its clients before it returns, because
// a switch-over waits until the applications have stopped.
type feature struct {
	name string
	// properties are added to each node when it is upgraded, and to the nodes of the standby.
	properties []string
	// old runs while the nodes and the commands are on the latest release. It creates a feature of that release.
	old func(c *cluster)
	// mixed runs twice, while only c.nodes[:upgraded] are upgraded.
	mixed func(c *cluster, upgraded int)
	// setUp runs once, after the upgrade. It creates a feature that the latest release lacks.
	setUp func(c *cluster)
	// check runs after the upgrade, the restore and the switch-over, on the cluster that takes the writes. The next
	// stage must have what check has written.
	check func(c *cluster, at stage)
}

type stage string

const (
	beforeUpgrade   stage = "before the upgrade"
	afterUpgrade    stage = "after the upgrade"
	afterRestore    stage = "after the restore"
	afterSwitchOver stage = "after the switch-over"
)

// duringUpgrade names the stage at which a mixed hook runs.
func duringUpgrade(upgraded int) stage {
	return stage(fmt.Sprintf("with %d of 3 nodes upgraded", upgraded))
}

// features is the table of TestFeaturesSurvive. Each row has a file of its own.
func features() []feature {
	return []feature{
		applicationTopic(),
		schemaValidation(),
		restProxy(),
		roles(),
	}
}

func TestFeaturesSurvive(t *testing.T) {
	t.Run("directory", func(t *testing.T) { testFeatures(t, testbed.Bucket{}) })
	t.Run("gcs", func(t *testing.T) { testFeatures(t, testbed.StartGCSBucket(t)) })
	t.Run("azure", func(t *testing.T) { testFeatures(t, testbed.StartAzureBucket(t)) })
}

// testFeatures uses a directory as the store if bucket is the zero value.
func testFeatures(t *testing.T, bucket testbed.Bucket) {
	prod := startProduction(t, bucket)
	all := features()
	checkAll := func(c *cluster, at stage) {
		for _, f := range all {
			t.Logf("%s, %s", f.name, at)
			f.check(c, at)
		}
		c.await("", "cluster", "health")
	}

	var properties []string
	for _, f := range all {
		properties = append(properties, f.properties...)
		if f.old != nil {
			t.Logf("%s, %s", f.name, beforeUpgrade)
			f.old(prod)
		}
	}
	prod.run("backup") // the backup after the upgrade is an increment of this backup
	prod.upgrade(func(upgraded int) {
		for _, f := range all {
			if f.mixed != nil {
				t.Logf("%s, %s", f.name, duringUpgrade(upgraded))
				f.mixed(prod, upgraded)
			}
		}
	}, properties...)
	for _, f := range all {
		if f.setUp != nil {
			f.setUp(prod)
		}
	}
	checkAll(prod, afterUpgrade)

	prod.backUpAndRestore()
	checkAll(prod, afterRestore)

	standby := prod.startStandby(properties)
	prod.switchOver(standby)
	checkAll(standby, afterSwitchOver)
}
