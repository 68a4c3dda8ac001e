// Package dial makes clients that take their files for TLS from the same variables as etcdctl.
package dial

import (
	"os"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// New makes a client, with TLS if the first endpoint has https.
func New(config clientv3.Config) (*clientv3.Client, error) {
	if len(config.Endpoints) > 0 && strings.HasPrefix(config.Endpoints[0], "https://") {
		files := transport.TLSInfo{
			TrustedCAFile: os.Getenv("ETCDCTL_CACERT"),
			CertFile:      os.Getenv("ETCDCTL_CERT"),
			KeyFile:       os.Getenv("ETCDCTL_KEY"),
		}
		secure, err := files.ClientConfig()
		if err != nil {
			return nil, err
		}
		config.TLS = secure
	}
	return clientv3.New(config)
}
