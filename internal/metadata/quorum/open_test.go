package quorum

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
)

func TestStartWithAMetadataLogThatEndsInsideAnEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.NewMem()
		n := startNode(t, testConfig(disk, 1, 1))
		joinBroker(n, 1, 1)
		req := createTopics("wide")
		req.Topics[0].NumPartitions = batchRecords // the entry has two batches
		do[*kmsg.CreateTopicsResponse](n, req)
		synctest.Wait()
		crashed := disk.CrashClone(nil)
		n.close()

		// The power failure has spared all but the end of the unsynced metadata log.
		const segment = metaDir + "/00000000000000000000.log"
		written, err := vfs.ReadFile(disk, segment, 8<<20)
		if err != nil {
			t.Fatal(err)
		}
		alter(t, crashed, segment, func([]byte) []byte { return written[:len(written)-20] })
		n = startNode(t, testConfig(crashed, 1, 2))
		defer n.close()
		joinBroker(n, 2, 1)
		img := n.q.Metadata().Image()
		if !slices.Contains(topicNames(img), "wide") || dump(img) != dump(rebuilt(t, n.q.Metadata())) {
			t.Error("the topic is missing, or the image differs from the log")
		}
	})
}
