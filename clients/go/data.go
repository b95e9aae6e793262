package grey

import (
	"context"
	"io"
	"net/http"
	"net/url"
)

func dataPath(name, rest string) string { return "/v1/data/" + url.PathEscape(name) + rest }

// AddData stores uploaded files, or the output files of a job, as the next version of a data set. It can be repeated,
// because the files of the latest version make no new one.
func (c *Client) AddData(ctx context.Context, data DataRequest) (*DataAdded, error) {
	sent, err := post("/v1/data", queryOf("tenant", c.tenant), data)
	if err != nil {
		return nil, err
	}
	return result[DataAdded](ctx, c, sent)
}

// DataSets returns the latest version of each data set of the tenant.
func (c *Client) DataSets(ctx context.Context) (*DataList, error) {
	return result[DataList](ctx, c, get("/v1/data", queryOf("tenant", c.tenant)))
}

// DataVersions returns the versions of a data set, oldest first.
func (c *Client) DataVersions(ctx context.Context, name string) (*DataList, error) {
	return result[DataList](ctx, c, get(dataPath(name, "/versions"), queryOf("tenant", c.tenant)))
}

// Data returns a version such as mnist@3, or the latest one for a name such as mnist.
func (c *Client) Data(ctx context.Context, name string) (*DataVersion, error) {
	return result[DataVersion](ctx, c, get(dataPath(name, ""), queryOf("tenant", c.tenant)))
}

// DataFiles opens the files of a version as a tar archive. After a broken connection, open it again.
func (c *Client) DataFiles(ctx context.Context, name string) (io.ReadCloser, error) {
	sent := get(dataPath(name, "/files"), queryOf("tenant", c.tenant))
	attempts := c.retries.begin()
	for {
		response, _, err := c.open(ctx, sent)
		if err == nil {
			return response.Body, nil
		}
		if err := attempts.wait(ctx, err, c.inTouch.Load()); err != nil {
			return nil, err
		}
	}
}

// DeleteData deletes a version such as mnist@3, or all versions for a name such as mnist, and returns them.
func (c *Client) DeleteData(ctx context.Context, name string) (*DataList, error) {
	sent := request{method: http.MethodDelete, path: dataPath(name, ""), query: queryOf("tenant", c.tenant)}
	return result[DataList](ctx, c, sent)
}
