package catalog

import (
	"cmp"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/text/human"
)

const (
	sparkRuntime   = "org.apache.iceberg:iceberg-spark-runtime-4.0_2.13:" + icebergRelease
	awsBundle      = "org.apache.iceberg:iceberg-aws-bundle:" + icebergRelease
	gcpBundle      = "org.apache.iceberg:iceberg-gcp-bundle:" + icebergRelease
	azureBundle    = "org.apache.iceberg:iceberg-azure-bundle:" + icebergRelease
	icebergRelease = "1.12.0"

	publicAzure = "core.windows.net"
)

// clientProperties returns what a client needs to reach the warehouse, other than credentials.
func (w *warehouse) clientProperties() map[string]string {
	address, _ := objstore.ParseLocation(w.location) // newWarehouse has checked it
	properties := map[string]string{}
	switch address.Kind {
	case objstore.Azure:
		return azureProperties(address, w.location.Endpoint)
	case objstore.GCS:
		if w.location.Endpoint != "" {
			properties["gcs.service.host"] = w.location.Endpoint
		}
	default:
		if w.location.Endpoint != "" {
			properties["s3.endpoint"] = w.location.Endpoint
			properties["s3.path-style-access"] = "true"
		}
		if w.location.Region != "" {
			properties["client.region"] = w.location.Region
			properties["s3.region"] = w.location.Region
		}
	}
	return properties
}

// azureProperties states an endpoint for Java and for PyIceberg's two file systems, which share no property for it.
func azureProperties(address objstore.Address, endpoint string) map[string]string {
	properties := map[string]string{"adls.account-name": address.Account}
	if endpoint != "" {
		properties["adls.connection-string."+address.Account+".dfs."+address.Suffix] = endpoint
	} else if address.Suffix != publicAzure { // Java takes the cloud from a file's location, but PyIceberg does not
		endpoint = "https://" + address.Account + ".blob." + address.Suffix
	}
	u, err := url.Parse(endpoint)
	if endpoint == "" || err != nil {
		return properties
	}
	authority := u.Host // PyArrow puts the account before a leading dot, and otherwise in the path
	if domain, found := strings.CutPrefix(u.Host, address.Account+"."); found {
		authority = "." + domain
		properties["adls.account-host"] = u.Host
	}
	properties["adls.blob-storage-authority"] = authority
	properties["adls.blob-storage-scheme"] = u.Scheme
	properties["adls.dfs-storage-authority"] = strings.Replace(authority, ".blob.", ".dfs.", 1)
	properties["adls.dfs-storage-scheme"] = u.Scheme
	return properties
}

// An Example shows how an engine opens a table.
type Example struct{ Engine, Text string }

// Examples returns how DuckDB, pyiceberg and Spark open a table of the catalog, with placeholders for secrets.
func (r Report) Examples(table string) []Example {
	return []Example{
		{Engine: "DuckDB", Text: r.duckDB(table)},
		{Engine: "pyiceberg", Text: r.pyiceberg(table)},
		{Engine: "Spark", Text: r.spark(table)},
	}
}

// quoteLevels quotes each level of a table's name, since the namespace "default" is a keyword.
func quoteLevels(levels []string, quote string) string {
	var quoted []string
	for _, level := range levels {
		quoted = append(quoted, quote+strings.ReplaceAll(level, quote, quote+quote)+quote)
	}
	return strings.Join(quoted, ".")
}

func (r Report) duckDB(table string) string {
	literal := func(text string) string { return quoteLevels([]string{text}, "'") }
	var lines []string
	switch objstore.KindOf(r.Warehouse) {
	case objstore.S3: // DuckDB does not take the store's address from the catalog
		options := "KEY_ID 'KEY', SECRET 'SECRET', REGION " + literal(cmp.Or(r.Properties["s3.region"], "us-east-1"))
		if scheme, host, found := strings.Cut(r.Properties["s3.endpoint"], "://"); found {
			options += fmt.Sprintf(", ENDPOINT %s, URL_STYLE 'path', USE_SSL %t",
				literal(strings.TrimSuffix(host, "/")), scheme == "https")
		}
		lines = append(lines, "CREATE SECRET (TYPE s3, "+options+");")
	case objstore.GCS:
		lines = append(lines, "CREATE SECRET (TYPE gcs, KEY_ID 'HMAC_KEY', SECRET 'SECRET');")
	case objstore.Azure:
		lines = append(lines, "CREATE SECRET (TYPE azure, PROVIDER credential_chain, ACCOUNT_NAME "+
			literal(r.Properties["adls.account-name"])+");")
	}
	login := "AUTHORIZATION_TYPE 'none'"
	if r.Authenticates {
		login = "CLIENT_ID 'USER', CLIENT_SECRET 'PASSWORD'"
	}
	dot := strings.LastIndexByte(table, '.') // DuckDB has one level of schemas
	return strings.Join(append(lines,
		fmt.Sprintf("ATTACH %s AS lake (TYPE iceberg, ENDPOINT %s, %s);", literal(r.Name), literal(r.URI), login),
		fmt.Sprintf("SELECT * FROM lake.%s LIMIT 10;", quoteLevels([]string{table[:max(dot, 0)], table[dot+1:]}, `"`)),
	), "\n")
}

func (r Report) pyiceberg(table string) string {
	arguments := `"lake", uri=` + strconv.Quote(r.URI)
	if r.Name != "" {
		arguments += ", warehouse=" + strconv.Quote(r.Name)
	}
	if r.Authenticates {
		arguments += `, credential="USER:PASSWORD"`
	}
	return fmt.Sprintf("from pyiceberg.catalog import load_catalog\n"+
		"table = load_catalog(%s).load_table(%q)\n"+
		"print(table.scan(limit=10).to_arrow())", arguments, table)
}

func (r Report) spark(table string) string {
	packages := sparkRuntime
	switch objstore.KindOf(r.Warehouse) {
	case objstore.S3:
		packages += "," + awsBundle
	case objstore.GCS:
		packages += "," + gcpBundle
	case objstore.Azure:
		packages += "," + azureBundle
	}
	settings := []string{"=org.apache.iceberg.spark.SparkCatalog", ".type=rest", ".uri=" + r.URI}
	if r.Name != "" {
		settings = append(settings, ".warehouse="+r.Name)
	}
	if r.Authenticates {
		settings = append(settings, ".credential=USER:PASSWORD")
	}
	lines := []string{"spark-sql --packages " + packages}
	for _, setting := range settings {
		lines = append(lines, "--conf "+human.ShellWord("spark.sql.catalog.lake"+setting))
	}
	query := "SELECT * FROM lake." + quoteLevels(strings.Split(table, "."), "`") + " LIMIT 10"
	return strings.Join(append(lines, "-e "+human.ShellWord(query)), " \\\n  ")
}
