package compat_test

import (
	"os"
	"path/filepath"
	"testing"
)

// TestDataTools is like TestTools, for the commands that produce, consume, delete or locate
// records. Performance figures are not compared.
func TestDataTools(t *testing.T) {
	fullOnly(t)
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return path
	}
	plain := file("plain", "one\ntwo\n\nчетыре 値\n")
	keyed := file("keyed", "a:1\nb:2\na:3\n")
	trim := file("trim.json",
		`{"version":1,"partitions":[{"topic":"data","partition":0,"offset":3},{"topic":"data","partition":1,"offset":-1}]}`)
	wrong := file("wrong.json", `{"version":1,"partitions":[{"topic":"data","partition":0,"offset":99}]}`)
	// The first retention check removes the segment that DeleteRecords has emptied. It must not run on only one side.
	kafka, ottla := startPeers(t, quickIdle, "log.initial.task.delay.ms=3600000")
	const (
		server  = " --bootstrap-server $broker "
		consume = "consumer.ConsoleConsumer" + server +
			"--topic data --formatter-property print.key=true --formatter-property print.offset=true " +
			"--formatter-property print.partition=true "
		offsets = "GetOffsetShell" + server
	)
	compareTools(t, kafka, ottla, []string{
		"TopicCommand" + server +
			"--create --topic data --partitions 2 --replication-factor 1 --config message.timestamp.type=LogAppendTime",
		"TopicCommand" + server + "--create --topic speed --partitions 1 --replication-factor 1",
		"TopicCommand" + server + "--create --topic transactions --partitions 1 --replication-factor 1",
		"ConsoleProducer" + server +
			"--topic data --sync --reader-property parse.key=true --reader-property key.separator=: < " + keyed,
		"ConsoleProducer" + server + "--topic speed --sync < " + plain,
		"ConsoleProducer" + server + "--topic speed --compression-codec zstd --sync < " + plain,
		"ConsoleProducer" + server + "--topic speed --request-required-acks 1 --compression-codec lz4 < " + plain,
		"ConsoleProducer" + server + "--topic speed --sync --reader-property parse.key=true < " + plain,

		offsets + "--topic data --time -1",
		offsets + "--topic data --time earliest",
		offsets + "--topic data --time max-timestamp",
		offsets + "--topic data --time -4",
		offsets + "--topic data --time latest-tiered",
		offsets + "--topic data --time earliest-pending-upload",
		offsets + "--topic data --time 0",
		offsets + "--topic data --time 4102444800000",
		offsets + "--topic-partitions data:1,speed:0",
		offsets + "--topic-partitions speed",
		offsets + "--topic none",
		offsets + "--exclude-internal-topics",

		consume + "--partition 0 --offset earliest --max-messages 3 --timeout-ms 60000",
		consume + "--partition 1 --offset earliest --timeout-ms 3000",
		consume + "--partition 0 --offset 1 --max-messages 1 --timeout-ms 60000",
		consume + "--partition 9 --offset earliest --timeout-ms 1000",
		"consumer.ConsoleConsumer" + server +
			"--topic speed --partition 0 --offset earliest --isolation-level read_committed --max-messages 12 --timeout-ms 60000",

		"DeleteRecordsCommand" + server + "--offset-json-file " + wrong,
		"DeleteRecordsCommand" + server + "--offset-json-file " + trim,
		offsets + "--topic data --time earliest",
		offsets + "--topic data --time latest",
		consume + "--partition 0 --offset earliest --timeout-ms 3000",

		"ProducerPerformance" + server +
			"--topic speed --num-records 500 --record-size 100 --throughput -1 --reporting-interval 3600000",
		"ProducerPerformance" + server + "--topic transactions --num-records 50 --payload-file " + plain +
			" --throughput 1000 --transaction-duration-ms 5 --reporting-interval 3600000",
		"VerifiableProducer" + server + "--topic speed --max-messages 20 --acks -1",
		"VerifiableProducer" + server + "--topic speed --max-messages 5 --acks 1 --value-prefix 7 --repeating-keys 3",

		"LogDirsCommand" + server + "--describe --topic-list data",
		"LogDirsCommand" + server + "--describe --broker-list 1 --topic-list none",
		"LogDirsCommand" + server + "--describe --broker-list 7 --topic-list data",
	})
}
