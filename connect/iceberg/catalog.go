package iceberg

import (
	"cmp"
	"context"
	"errors"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/rest"
	"ottla.dev/ottla/internal/sys/awskeys"
	"ottla.dev/ottla/internal/sys/objstore/cloud"
)

// The iceberg.catalog.* properties select the catalog that holds the sink's tables. With any of them set, the sink
// connects to an external REST catalog. With none, it uses the catalog that is built into the cluster.

const defaultRegion = "us-east-1"

func catalogProperties() connect.ConfigDef {
	def := connect.ConfigDef{
		{Name: "uri", Doc: "The URL of an Iceberg REST catalog. Without it, the sink uses the cluster's own catalog."},
		{Name: "type", Doc: "`rest`. Other catalog types are not supported."},
		{Name: "warehouse", Doc: "The warehouse that the catalog should use."},
		{Name: "credential", Type: connect.PropertyPassword, Doc: "`client:secret` for OAuth2."},
		{Name: "token", Type: connect.PropertyPassword, Doc: "A bearer token."},
		{Name: "oauth2-server-uri", Doc: "The token endpoint, if it is not the catalog's."},
		{Name: "scope", Doc: "The scope for OAuth2."},
		{Name: "rest.auth.type", Doc: "`none`, `basic`, `oauth2`, `google` or `sigv4`."},
		{Name: "rest.signing-name", Doc: "The service for SigV4, such as `glue` or `s3tables`."},
		{Name: "rest.signing-region", Doc: "The region for SigV4."},
		{Name: "client.region", Doc: "The region of the bucket."},
		{Name: "s3.endpoint", Doc: "The URL of an object store other than Amazon S3."},
		{Name: "s3.path-style-access", Doc: "`false` puts the bucket in the host name of `s3.endpoint`."},
		{Name: "s3.sse.type", Doc: "Server-side encryption: `none`, `s3` or `kms`."},
		{Name: "s3.sse.key", Doc: "The key for `kms`."},
		{Name: "s3.access-key-id", Doc: "The key for the bucket, unless the catalog or the worker provides one."},
		{Name: "s3.secret-access-key", Type: connect.PropertyPassword, Doc: "The secret of that key."},
		{Name: "gcs.credentials.json", Type: connect.PropertyPassword, Doc: "The key of a Google service account."},
		{Name: "gcp.auth.credentials-json", Type: connect.PropertyPassword, Doc: "The key for Google's catalog."},
		{Name: "gcs.oauth2.token", Type: connect.PropertyPassword, Doc: "An access token for Google Cloud Storage."},
		{Name: "gcs.service.host", Doc: "The URL of a server other than Google's."},
		{Name: "gcs.kms-key-name", Doc: "The Cloud KMS key for new files."},
		{Name: "adls.sas-token", Type: connect.PropertyPassword, Doc: "A shared access signature for Azure."},
		{Name: "adls.account-key", Type: connect.PropertyPassword, Doc: "The key of the Azure storage account."},
		{Name: "adls.client-secret", Type: connect.PropertyPassword, Doc: "For `adls.client-id` in `adls.tenant-id`."},
		{Name: "adls.connection-string", Type: connect.PropertyPassword, Doc: "A connection string, or an endpoint."},
		{Name: "rest.secret-access-key", Type: connect.PropertyPassword, Doc: "The secret of `rest.access-key-id`."},
		{Name: "rest.auth.basic.password", Type: connect.PropertyPassword, Doc: "For `rest.auth.basic.username`."},
		{Name: "*session-token", Type: connect.PropertyPassword, Doc: "The token of a temporary AWS key."},
		{Name: "header.*", Type: connect.PropertyPassword, Doc: "Headers for each request to the catalog."},
		{Name: "*", Doc: "Other properties of Iceberg's REST client."},
	}
	for i := range def {
		def[i].Name = catalogPrefix + def[i].Name
	}
	return def
}

// A catalogHost is a worker, which can reach the catalog of its cluster.
type catalogHost interface {
	IcebergCatalog(ctx context.Context) (iceberg.Catalog, error)
}

func openCatalog(ctx context.Context, env connect.Env) (iceberg.Catalog, error) {
	properties := env.Config.WithPrefix(catalogPrefix)
	// Any property selects an external catalog, even if the URI is missing. The REST client then reports the missing
	// URI, which is better than silently writing to the cluster's own catalog.
	if len(properties) > 0 {
		return openRESTCatalog(env.Host, properties)
	}
	host, ok := env.Host.(catalogHost)
	if !ok {
		return nil, errors.New("set " + catalogPrefix + "uri to the URL of an Iceberg REST catalog")
	}
	return host.IcebergCatalog(ctx)
}

func openRESTCatalog(host connect.Host, properties map[string]string) (iceberg.Catalog, error) {
	// Environment variables and files are accessed through the host, which limits a connector to the variables and
	// paths that the worker's configuration allows.
	machine := awskeys.Machine{
		Getenv: func(name string) string {
			value, _ := host.LookupEnv(name)
			return value
		},
		ReadFile: func(name string) ([]byte, error) { return connect.ReadFile(host, name) },
		Region:   cmp.Or(properties["client.region"], properties["rest.signing-region"], defaultRegion),
	}
	// The bucket and the catalog can have different keys, under the prefixes "s3." and "rest.".
	credentials := func(prefix string) awskeys.Source {
		return machine.ConnectorChain(prefix + "access-key-id and " + prefix + "secret-access-key")
	}
	store := cloud.Connector{
		Getenv:   machine.Getenv,
		ReadFile: machine.ReadFile,
		AWS:      credentials(catalogPrefix + "s3."),
	}
	// The same limit applies to tables with a file:// location.
	allowLocal := func(path string) error {
		_, err := host.Path(path)
		return err
	}
	client, err := rest.New(properties, rest.Options{
		Storage:        iceberg.Storage{OpenBucket: store.Open, AllowLocal: allowLocal},
		AWSCredentials: machine.Keys(credentials(catalogPrefix + "rest.")),
		GoogleTokens:   store.GoogleTokens,
	})
	if err != nil {
		return nil, err
	}
	return client, nil
}

// closeCatalog releases the connections of a REST client. The cluster's own catalog belongs to the worker.
func closeCatalog(catalog iceberg.Catalog) {
	if client, ok := catalog.(*rest.Client); ok {
		_ = client.Close() // it only closes idle connections
	}
}
