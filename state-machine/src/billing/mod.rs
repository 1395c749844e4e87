//! Usage, invoices and prices, as functions of the audit log and the register.
