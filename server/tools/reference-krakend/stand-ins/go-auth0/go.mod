module github.com/krakend/go-auth0/v2

go 1.27

require github.com/go-jose/go-jose/v3 v3.0.5
