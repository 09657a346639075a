package iceberg

import (
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect/postgres"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// A captureRig copies the table t of a PostgreSQL server to db.t, with the defaults of both connectors.
type captureRig struct {
	*workerRig
	pg      *testbed.Postgres
	columns []string
	timeout time.Duration
}

func startCapture(t *testing.T, rows int, properties ...string) *captureRig {
	pg := testbed.StartPostgres(t)
	pg.Exec("postgres",
		"CREATE TABLE t (id bigint PRIMARY KEY, name text, amount int, large text)",
		"ALTER TABLE t ALTER large SET STORAGE EXTERNAL",
		fmt.Sprintf(`INSERT INTO t SELECT n, 'name ' || n, n %% 97, CASE WHEN n %% 500 = 0 THEN repeat(md5(n::text), 200) END
			FROM generate_series(1, %d) n`, rows))
	return startCaptureOf(t, pg, rows, properties...)
}

func startCaptureOf(t *testing.T, pg *testbed.Postgres, rows int, properties ...string) *captureRig {
	c := &captureRig{
		workerRig: startWorker(t, postgres.Plugins()),
		pg:        pg,
		columns:   []string{"id", "name", "amount", "large"},
		timeout:   testbed.Timeout + time.Duration(rows)*time.Millisecond,
	}
	_, err := c.admin.CreateTopic(t.Context(), 3, 1, nil, "shop.public.t")
	must(t, err)
	source := map[string]string{
		"connector.class":   "io.debezium.connector.postgresql.PostgresConnector",
		"database.hostname": pg.Host,
		"database.port":     pg.Port,
		"database.user":     testbed.PostgresUser,
		"database.password": testbed.Password,
		"database.dbname":   "postgres",
		"topic.prefix":      "shop",
	}
	sink := sinkProperties(
		"connector.class=org.apache.iceberg.connect.IcebergSinkConnector",
		"topics=shop.public.t",
		upsertProperty+"=true",
		intervalProperty+"=2000",
	)
	for _, property := range properties {
		name, value, _ := strings.Cut(property, "=")
		source[name] = value
		sink[name] = value
	}
	c.Put("source", source)
	c.Put("lake", sink)
	return c
}

// A digest identifies a multiset of rows.
type digest struct{ rows, sum uint64 }

func (d *digest) add(row string) {
	hash := fnv.New64a()
	hash.Write([]byte(row))
	d.rows++
	d.sum += hash.Sum64()
}

func (c *captureRig) sourceDigest() (d digest) {
	ctx := c.tb.Context()
	conn, err := pgx.Connect(ctx, c.pg.URL("postgres"))
	must(c.tb, err)
	defer conn.Close(ctx)
	var texts []string
	for _, column := range c.columns {
		if column == "created" {
			column = "(extract(epoch FROM created) * 1e6)::bigint"
		}
		texts = append(texts, fmt.Sprintf("coalesce((%s)::text, '<nil>')", column))
	}
	rows, _ := conn.Query(ctx, "SELECT '[' || concat_ws(' ', "+strings.Join(texts, ", ")+") || ']' FROM t")
	var row string
	_, err = pgx.ForEachRow(rows, []any{&row}, func() error {
		d.add(row)
		return nil
	})
	must(c.tb, err)
	return d
}

// apply runs statements, and waits until the Iceberg table equals the source.
func (c *captureRig) apply(statements ...string) {
	c.tb.Helper()
	started := time.Now()
	c.pg.Exec("postgres", statements...)
	want := c.sourceDigest()
	var compared int64
	var sample string
	for time.Since(started) < c.timeout {
		<-time.After(200 * time.Millisecond)
		loaded, err := c.tryLoad()
		if err != nil || loaded.Metadata.LastSequenceNumber == compared {
			continue
		}
		if tasks := c.Status("lake").Tasks; len(tasks) == 1 && tasks[0].Details.Lag != nil &&
			*tasks[0].Details.Lag > 0 {
			continue
		}
		columns := loaded.Metadata.Schema().Fields
		values := make([]any, len(c.columns))
		var got digest
		err = eachLiveRow(c.tb.Context(), loaded, func(row liveRow) {
			for i, f := range columns {
				values[slices.Index(c.columns, f.Name)] = row.values[i]
			}
			sample = fmt.Sprint(values)
			got.add(sample)
		})
		if err == nil && got == want {
			c.tb.Logf("%d rows are equal after %v", got.rows, time.Since(started).Round(time.Second))
			return
		}
		if err == nil {
			compared = loaded.Metadata.LastSequenceNumber
		}
	}
	c.tb.Fatal(errors.Join(
		fmt.Errorf("the table differs from its source after %q; one row is %.200s", statements, sample),
		fmt.Errorf("status: %+v", c.Status("lake")),
	))
}

func (c *captureRig) change(rows int) {
	c.apply()
	c.apply(
		"UPDATE t SET amount = amount + 1 WHERE id % 10 = 0",
		"DELETE FROM t WHERE id % 21 = 1",
		"UPDATE t SET id = -id WHERE id % 250 = 0",
		fmt.Sprintf("INSERT INTO t SELECT n, NULL, 0 FROM generate_series(%d + 1, %[1]d + 100) n", rows),
	)
	c.stopConnector()
	_, err := c.admin.UpdatePartitions(c.tb.Context(), 5, "shop.public.t")
	must(c.tb, err)
	c.Do("POST", "/connectors/source/tasks/0/restart", nil, nil) // it then uses the new partitions at once
	c.Do("PUT", "/connectors/lake/resume", nil, nil)
	c.columns = append(c.columns, "state", "note")
	c.apply(
		"UPDATE t SET name = 'before' WHERE id % 50 = 0",
		"ALTER TABLE t ADD state text NOT NULL DEFAULT 'open', ADD note text",
		"ALTER TABLE t ALTER state DROP DEFAULT",
		"UPDATE t SET state = 'closed', note = 'after' WHERE id % 100 = 0",
		"DELETE FROM t WHERE id % 1000 = 0",
	)
}

func TestSmokeUpsertsEqualPostgres(t *testing.T) {
	const rows = 5000
	c := startCapture(t, rows)
	c.change(rows)
	c.columns = append(c.columns, "created", "n")
	c.apply(
		"ALTER TABLE t ADD created timestamp DEFAULT now(), ADD n int DEFAULT 7",
		"ALTER TABLE t ALTER n SET DEFAULT 8",
		"DELETE FROM t WHERE id = 2",
		"UPDATE t SET created = NULL WHERE id = 3",
	)
	c.apply("TRUNCATE t", "INSERT INTO t (id, state) SELECT generate_series(1, 20), 'again'")
	// Only the source's repair gives the older rows their values.
	c.columns = append(c.columns, "number")
	c.apply("ALTER TABLE t ADD number int DEFAULT random() * 10", "UPDATE t SET n = 1 WHERE id = 1")
}

func TestUpsertsEqualPostgresWithoutSchemas(t *testing.T) {
	const rows = 2000
	const converter = "org.apache.kafka.connect.json.JsonConverter"
	c := startCapture(t, rows,
		"key.converter="+converter, "key.converter.schemas.enable=false",
		"value.converter="+converter, "value.converter.schemas.enable=false")
	c.change(rows)
}

func TestUpsertsEqualAPartitionedTableOfPostgres(t *testing.T) {
	pg := testbed.StartPostgres(t)
	pg.Exec("postgres",
		"CREATE TABLE t (id bigint PRIMARY KEY, name text, amount int, large text) PARTITION BY RANGE (id)",
		"CREATE TABLE rest PARTITION OF t DEFAULT",
		"INSERT INTO t VALUES (1), (2)")
	c := startCaptureOf(t, pg, 2, "publish.via.partition.root=true")
	c.apply()
	c.columns = append(c.columns, "n")
	c.apply("ALTER TABLE t ADD n int DEFAULT 7", "ALTER TABLE t ALTER n SET DEFAULT 8", "INSERT INTO t VALUES (3)")
}

func TestUpsertsEqualAMillionRowsOfPostgres(t *testing.T) {
	suite.Bulk(t)
	const rows = 1_000_000
	startCapture(t, rows).change(rows)
}
