package main

// Users and roles: with them on, a user reaches the range of its role and nothing else.

import (
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	user  = "clients-go"
	space = prefix + "users/"
)

func users(ctx context.Context, c *clientv3.Client) (err error) {
	if err := errors.Join(forget(ctx, c), introduce(ctx, c)); err != nil {
		return err
	}
	if _, err := c.AuthEnable(ctx); err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, disable(ctx, c)); err == nil {
			err = forget(ctx, c)
		}
	}()
	mine, err := connect(c.Endpoints()[0], user, "secret")
	if err != nil {
		return err
	}
	defer mine.Close()
	if _, err := mine.Put(ctx, space+"a", "mine"); err != nil {
		return err
	}
	if _, err := mine.Put(ctx, prefix+"a", "not mine"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		return expect(false, "a put beside the range", err)
	}
	_, err = c.Get(ctx, space+"a")
	return expect(errors.Is(err, rpctypes.ErrUserEmpty), "a get without a name", err)
}

// Adds root, which has to be there, and a user with a role for one range.
func introduce(ctx context.Context, c *clientv3.Client) error {
	for name, password := range map[string]string{"root": "root of the test", user: "secret"} {
		if _, err := c.UserAdd(ctx, name, password); err != nil {
			return err
		}
		if _, err := c.RoleAdd(ctx, name); err != nil {
			return err
		}
		if _, err := c.UserGrantRole(ctx, name, name); err != nil {
			return err
		}
	}
	end := clientv3.GetPrefixRangeEnd(space)
	_, err := c.RoleGrantPermission(ctx, user, space, end, clientv3.PermissionType(clientv3.PermReadWrite))
	return err
}

func disable(ctx context.Context, c *clientv3.Client) error {
	root, err := connect(c.Endpoints()[0], "root", "root of the test")
	if err != nil {
		return err
	}
	defer root.Close()
	_, err = root.AuthDisable(ctx)
	return err
}

// Deletes the users and roles of this check that are there.
func forget(ctx context.Context, c *clientv3.Client) error {
	users, err := c.UserList(ctx)
	if err != nil {
		return err
	}
	roles, err := c.RoleList(ctx)
	if err != nil {
		return err
	}
	for _, name := range []string{"root", user} {
		if slices.Contains(users.Users, name) {
			_, err = c.UserDelete(ctx, name)
		}
		if err == nil && slices.Contains(roles.Roles, name) {
			_, err = c.RoleDelete(ctx, name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
