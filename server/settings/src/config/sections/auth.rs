//! Reads `--auth-token`, `--auth-token-ttl` and `--bcrypt-cost`.
//!
//! The files with the keys are read when the member starts.
//!
//! Worked example: `jwt,sign-method=RS256,pub-key=a,priv-key=b,ttl=10m` signs with RSA. `simple`
//! and the empty text have no options.

use std::time::Duration;

use holdfast_member::auth::jwt::JwtOptions;
use holdfast_member::auth::{BCRYPT_COST, SIMPLE_TTL};

use crate::config::scan::Values;
use crate::config::{ConfigError, value};

/// The authentication flags. Signing keys are given as file names, and are not read here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthFlags {
    /// `--auth-token`
    pub token: TokenFlag,
    /// `--auth-token-ttl`, for simple tokens.
    pub token_ttl: Duration,
    /// `--bcrypt-cost`, within the range of bcrypt.
    pub bcrypt_cost: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenFlag {
    Simple,
    Jwt(JwtOptions),
    /// `--auth-token` is empty: the member issues no tokens.
    Nothing,
}

pub(in crate::config) fn read(
    values: &Values,
    warnings: &mut Vec<String>,
) -> Result<AuthFlags, ConfigError> {
    let given = values.count("bcrypt-cost");
    let bcrypt_cost = match u32::try_from(given).ok().filter(|cost| COSTS.contains(cost)) {
        Some(cost) => cost,
        None if given > u64::from(*COSTS.end()) => {
            let most = COSTS.end();
            return Err(ConfigError::unfit(format!(
                "--bcrypt-cost {given} is above {most}: lower it"
            )));
        }
        None => {
            warnings.push(format!(
                "use default bcrypt cost instead of the invalid given cost: --bcrypt-cost {given} \
                 is not between {} and {}, and {BCRYPT_COST} is taken",
                COSTS.start(),
                COSTS.end()
            ));
            BCRYPT_COST
        }
    };
    let token_ttl = match values.count("auth-token-ttl") {
        0 => SIMPLE_TTL,
        seconds => Duration::from_secs(seconds),
    };
    let token = token(values.text("auth-token")).map_err(ConfigError::unfit)?;
    // A JWT without `ttl` lives as long as a simple token does by default.
    if token_ttl < SIMPLE_TTL && matches!(&token, TokenFlag::Jwt(jwt) if jwt.ttl.is_none()) {
        return Err(ConfigError::unfit(
            "--auth-token-ttl does not shorten a JWT: add an option such as ttl=1m to --auth-token",
        ));
    }
    Ok(AuthFlags { token, token_ttl, bcrypt_cost })
}

const COSTS: std::ops::RangeInclusive<u32> = 4..=31;

/// Parses `--auth-token`. No error quotes the text, because it may contain a secret key in place of
/// a file name.
fn token(text: &str) -> Result<TokenFlag, String> {
    let refused = |why: String| format!("auth: invalid auth options: --auth-token: {why}");
    let mut parts = text.split(',');
    let kind = parts.next().unwrap_or_default();
    let mut options: Vec<(&str, &str)> = Vec::new();
    for (number, part) in (1..).zip(parts) {
        let pair = part.split_once('=').filter(|(_, value)| !value.contains('='));
        let (name, value) =
            pair.ok_or_else(|| refused(format!("option {number} is not name=value")))?;
        if options.iter().any(|(known, _)| *known == name) {
            return Err(refused(format!("option {number} is given twice")));
        }
        options.push((name, value));
    }
    match kind {
        "simple" if options.iter().any(|(name, _)| *name == "ttl") => {
            Err(refused("ttl is only for jwt: set --auth-token-ttl instead".to_owned()))
        }
        "simple" => Ok(TokenFlag::Simple),
        "" => Ok(TokenFlag::Nothing),
        "jwt" => jwt(&options).map(TokenFlag::Jwt).map_err(refused),
        _ => Err(refused("it begins with neither simple nor jwt".to_owned())),
    }
}

fn jwt(options: &[(&str, &str)]) -> Result<JwtOptions, String> {
    let mut jwt = JwtOptions::default();
    for (number, (name, value)) in (1..).zip(options) {
        match *name {
            "sign-method" => jwt.sign_method = (*value).to_owned(),
            "pub-key" => jwt.pub_key = (*value).to_owned(),
            "priv-key" => jwt.priv_key = (*value).to_owned(),
            "ttl" if value.is_empty() => {}
            "ttl" => {
                let ns = value::duration_ns(value).map_err(|_| "ttl is no duration such as 10m")?;
                // With a negative `ttl`, tokens have expired as soon as they are made, as in etcd.
                jwt.ttl = Some(Duration::from_nanos(u64::try_from(ns).unwrap_or(0)));
            }
            _ => {
                return Err(format!(
                    "option {number} is none of sign-method, pub-key, priv-key, ttl"
                ));
            }
        }
    }
    if jwt.sign_method.is_empty() {
        return Err("sign-method is missing".to_owned());
    }
    Ok(jwt)
}

#[cfg(test)]
mod tests {
    use crate::config::sections::parse;

    #[test]
    fn a_limit_for_tokens_or_passwords_that_would_be_ignored_is_refused() {
        let jwt = "--auth-token=jwt,sign-method=RS256";
        for (args, why) in [
            (&["--auth-token=jwt,sign-method=RS256,tll=1m"][..], "option 2 is none of"),
            (&["--auth-token=simple,ttl=1m"], "set --auth-token-ttl instead"),
            (&[jwt, "--auth-token-ttl=60"], "does not shorten a JWT"),
            (&["--bcrypt-cost=32"], "is above 31"),
        ] {
            let error = parse(args).expect_err(why);
            assert!(error.contains(why), "{error}");
        }
        parse(&[&format!("{jwt},ttl=1m"), "--auth-token-ttl=60"]).expect("is valid");
    }
}
