//! The routes that are measured, and the sessions that their requests carry.

/// One row of the results.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub(super) name: &'static str,
    pub(super) path: &'static str,
    pub(super) visitors: Visitors,
}

/// Who sends the requests of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Visitors {
    /// Visitors without a cookie.
    New,
    /// The same visitors again and again, each many times per second.
    Active,
    /// Visitors who send one request each, after a pause of some minutes.
    Returning,
}

/// The first route is the fastest. Routes that need or leave many sessions come last.
pub(super) const ROUTES: [Route; 9] = [
    Route { name: "No session", path: "/plain", visitors: Visitors::Active },
    Route { name: "Read the session", path: "/read", visitors: Visitors::Active },
    Route { name: "Read it, and check a rate limit", path: "/limited", visitors: Visitors::Active },
    Route { name: "Change the session", path: "/change", visitors: Visitors::Active },
    Route { name: "Sliding expiry, renewed recently", path: "/sliding", visitors: Visitors::Active },
    Route { name: "Sliding expiry, renewal due", path: "/sliding", visitors: Visitors::Returning },
    Route { name: "Log out", path: "/logout", visitors: Visitors::Returning },
    Route { name: "Log in with a session", path: "/login/again", visitors: Visitors::Returning },
    Route { name: "Log in without a session", path: "/login", visitors: Visitors::New },
];
